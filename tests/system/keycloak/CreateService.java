import com.alibaba.nacos.api.naming.NamingMaintainFactory;
import java.util.Properties;

/** Creates a service over HTTP. This part of the SDK does not read its login from system properties by itself. */
public class CreateService {
    public static void main(String[] args) throws Exception {
        Properties properties = new Properties();
        properties.putAll(System.getProperties());
        properties.setProperty("serverAddr", args[0]);
        NamingMaintainFactory.createMaintainService(properties).createService(args[1]);
        System.exit(0); // because the threads of the client keep running
    }
}
