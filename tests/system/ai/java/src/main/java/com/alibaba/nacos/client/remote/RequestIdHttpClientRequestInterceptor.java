package com.alibaba.nacos.client.remote;

import com.alibaba.nacos.common.http.client.HttpClientRequestInterceptor;
import com.alibaba.nacos.common.http.client.response.HttpClientResponse;
import com.alibaba.nacos.common.model.RequestHttpEntity;
import java.net.URI;

/** nacos-client 3.3.0 needs a class of this name, which nacos-client-basic 3.2.1 does not have. It does nothing. */
public class RequestIdHttpClientRequestInterceptor implements HttpClientRequestInterceptor {
    @Override
    public boolean isIntercept(URI uri, String method, RequestHttpEntity request) {
        return false;
    }

    @Override
    public HttpClientResponse intercept() {
        return null;
    }
}
