package shop;

import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.seata.common.XID;
import org.apache.seata.common.util.NetUtil;
import org.apache.seata.core.model.GlobalStatus;
import org.apache.seata.core.protocol.AbstractMessage;
import org.apache.seata.core.protocol.AbstractResultMessage;
import org.apache.seata.core.protocol.ResultCode;
import org.apache.seata.core.protocol.transaction.GlobalBeginRequest;
import org.apache.seata.core.protocol.transaction.GlobalBeginResponse;
import org.apache.seata.core.protocol.transaction.GlobalCommitRequest;
import org.apache.seata.core.protocol.transaction.GlobalCommitResponse;
import org.apache.seata.core.rpc.RpcContext;
import org.apache.seata.core.rpc.TransactionMessageHandler;
import org.apache.seata.core.rpc.netty.NettyRemotingServer;
import org.apache.seata.core.rpc.netty.NettyServerConfig;

/**
 * {@code Provider HOST:PORT OWN-PORT} is a transaction coordinator until SIGTERM. Seata's network server registers and answers.
 * Transactions here have no branches, so the coordinator only gives them numbers.
 */
public final class Provider implements TransactionMessageHandler {
    private final AtomicLong transactions = new AtomicLong();

    public static void main(String[] arguments) {
        System.setProperty("registry.nacos.serverAddr", arguments[0]);
        System.setProperty("config.nacos.serverAddr", arguments[0]);
        int port = Integer.parseInt(arguments[1]);
        XID.setIpAddress(NetUtil.getLocalIp());
        XID.setPort(port);
        NettyServerConfig config = new NettyServerConfig();
        config.setServerListenPort(port);
        ThreadPoolExecutor threads = new ThreadPoolExecutor(4, 4, 1, TimeUnit.MINUTES, new LinkedBlockingQueue<>(1000));
        NettyRemotingServer server = new NettyRemotingServer(threads, config);
        server.setHandler(new Provider());
        Runtime.getRuntime().addShutdownHook(new Thread(server::destroy));
        server.init();
        System.out.println("READY");
    }

    @Override
    public AbstractResultMessage onRequest(AbstractMessage request, RpcContext context) {
        AbstractResultMessage answer;
        if (request instanceof GlobalBeginRequest) {
            GlobalBeginResponse begun = new GlobalBeginResponse();
            begun.setXid(XID.generateXID(transactions.incrementAndGet()));
            answer = begun;
        } else if (request instanceof GlobalCommitRequest) {
            GlobalCommitResponse committed = new GlobalCommitResponse();
            committed.setGlobalStatus(GlobalStatus.Committed);
            answer = committed;
        } else {
            throw new UnsupportedOperationException(request.toString());
        }
        answer.setResultCode(ResultCode.Success);
        return answer;
    }

    @Override
    public void onResponse(AbstractResultMessage response, RpcContext context) {
        throw new UnsupportedOperationException("there are no branches that could respond");
    }
}
