package shop;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;

/** {@code Provider HOST:PORT OWN-PORT} stays registered until SIGTERM, and follows the config `orders.yaml` on the server. */
@SpringBootConfiguration
@EnableAutoConfiguration
public class Provider {
    public static void main(String[] arguments) {
        SpringApplication.run(
                Provider.class, "--spring.cloud.nacos.server-addr=" + arguments[0], "--server.port=" + arguments[1]);
        System.out.println("READY");
    }
}
