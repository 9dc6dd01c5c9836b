package shop;

import org.apache.dubbo.config.ApplicationConfig;
import org.apache.dubbo.config.ProtocolConfig;
import org.apache.dubbo.config.RegistryConfig;
import org.apache.dubbo.config.ServiceConfig;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;

/** {@code Provider HOST:PORT OWN-PORT} offers the service until SIGTERM. Settings of Dubbo are system properties. */
public final class Provider {
    public static void main(String[] arguments) {
        int port = Integer.parseInt(arguments[1]);
        ServiceConfig<Orders> orders = new ServiceConfig<>();
        orders.setInterface(Orders.class);
        orders.setRef(customer -> port + " " + LongCalls.serve(customer));
        ApplicationConfig application = new ApplicationConfig("orders-app");
        application.setQosEnable(false); // its port is fixed
        DubboBootstrap.getInstance()
                .application(application)
                .registry(new RegistryConfig("nacos://" + arguments[0]))
                .protocol(new ProtocolConfig("dubbo", port))
                .service(orders)
                .start();
        System.out.println("READY");
        DubboBootstrap.getInstance().await();
    }
}
