package shop;

import org.apache.seata.core.protocol.RegisterRMRequest;
import org.apache.seata.core.protocol.RegisterTMRequest;
import org.apache.seata.core.rpc.RegisterCheckAuthHandler;

/** Lets the coordinator accept all clients. Seata finds this class by META-INF/services. */
public final class AnyClient implements RegisterCheckAuthHandler {
    @Override
    public boolean regTransactionManagerCheckAuth(RegisterTMRequest request) {
        return true;
    }

    @Override
    public boolean regResourceManagerCheckAuth(RegisterRMRequest request) {
        return true;
    }
}
