package shop;

import org.apache.seata.core.exception.TransactionException;
import org.apache.seata.core.model.GlobalStatus;
import org.apache.seata.core.model.TransactionManager;
import org.apache.seata.tm.TMClient;
import org.apache.seata.tm.TransactionManagerHolder;

/** {@code Consumer HOST:PORT} begins and commits transactions without retries. Its other settings are in registry.conf. */
public final class Consumer {
    private static final String GROUP = "shop-transactions";
    private static final int TIMEOUT_MS = 10_000;

    public static void main(String[] arguments) throws InterruptedException {
        System.setProperty("registry.nacos.serverAddr", arguments[0]);
        System.setProperty("config.nacos.serverAddr", arguments[0]);
        TMClient.init("shop-app", GROUP);
        Calls.repeat(Consumer::transaction);
    }

    /** Returns the port of the coordinator, and the status. */
    private static String transaction() throws TransactionException {
        TransactionManager coordinator = TransactionManagerHolder.get();
        String id = coordinator.begin("shop-app", GROUP, "order", TIMEOUT_MS);
        GlobalStatus status = coordinator.commit(id);
        return id.split(":")[1] + " " + status;
    }
}
