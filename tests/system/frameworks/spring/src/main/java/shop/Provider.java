package shop;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** {@code Provider HOST:PORT OWN-PORT} offers the service over HTTP until SIGTERM. Its other settings are in provider.yaml. */
@SpringBootConfiguration
@EnableAutoConfiguration
@RestController
public class Provider implements Orders {
    @Value("${server.port}")
    private int port;

    public static void main(String[] arguments) {
        System.setProperty("spring.config.name", "provider");
        SpringApplication.run(
                Provider.class, "--spring.cloud.nacos.server-addr=" + arguments[0], "--server.port=" + arguments[1]);
        System.out.println("READY");
    }

    @Override
    @GetMapping("/place")
    public String place(@RequestParam String customer) {
        return port + " " + customer;
    }
}
