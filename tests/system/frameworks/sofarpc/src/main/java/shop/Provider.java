package shop;

import com.alipay.sofa.rpc.config.ProviderConfig;
import com.alipay.sofa.rpc.config.RegistryConfig;
import com.alipay.sofa.rpc.config.ServerConfig;

/** {@code Provider HOST:PORT OWN-PORT} offers the service until SIGTERM. */
public final class Provider {
    public static void main(String[] arguments) {
        int port = Integer.parseInt(arguments[1]);
        new ProviderConfig<Orders>()
                .setInterfaceId(Orders.class.getName())
                .setRef(customer -> port + " " + customer)
                .setServer(new ServerConfig().setProtocol("bolt").setPort(port).setDaemon(false))
                .setRegistry(new RegistryConfig().setProtocol("nacos").setAddress(arguments[0]))
                .export();
        System.out.println("READY");
    }
}
