package shop;

import com.alipay.sofa.rpc.config.ConsumerConfig;
import com.alipay.sofa.rpc.config.RegistryConfig;

/** {@code Consumer HOST:PORT} calls the service without retries. */
public final class Consumer {
    public static void main(String[] arguments) throws InterruptedException {
        Orders service = new ConsumerConfig<Orders>()
                .setInterfaceId(Orders.class.getName())
                .setProtocol("bolt")
                .setRetries(0)
                .setTimeout(Calls.TIMEOUT_MS)
                .setRegistry(new RegistryConfig().setProtocol("nacos").setAddress(arguments[0]))
                .refer();
        Calls.repeat(() -> service.place("alice"));
    }
}
