package shop;

import org.apache.dubbo.config.ApplicationConfig;
import org.apache.dubbo.config.ReferenceConfig;
import org.apache.dubbo.config.RegistryConfig;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;

/** {@code Consumer HOST:PORT} calls the service without retries. Settings of Dubbo are system properties. */
public final class Consumer {
    public static void main(String[] arguments) throws InterruptedException {
        ReferenceConfig<Orders> orders = new ReferenceConfig<>();
        orders.setInterface(Orders.class);
        orders.setRetries(0);
        orders.setTimeout(Integer.getInteger("shop.timeout", Calls.TIMEOUT_MS));
        ApplicationConfig application = new ApplicationConfig("shop-app");
        application.setQosEnable(false); // its port is fixed
        DubboBootstrap.getInstance()
                .application(application)
                .registry(new RegistryConfig("nacos://" + arguments[0]))
                .reference(orders)
                .start();
        Orders service = orders.get();
        LongCalls.startOnCommand(service);
        Calls.repeat(() -> service.place("alice"));
    }
}
