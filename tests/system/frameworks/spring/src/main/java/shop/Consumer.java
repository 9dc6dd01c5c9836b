package shop;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.cloud.context.config.annotation.RefreshScope;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.web.client.RestClient;

/**
 * {@code Consumer HOST:PORT} calls the service through the load balancer. The name of the customer comes from the config
 * `shop.yaml` on the server. Other settings are in consumer.yaml.
 */
@SpringBootConfiguration
@EnableAutoConfiguration
@Import(Consumer.Customer.class)
public class Consumer {
    public static void main(String[] arguments) throws InterruptedException {
        System.setProperty("spring.config.name", "consumer");
        ConfigurableApplicationContext application =
                SpringApplication.run(Consumer.class, "--spring.cloud.nacos.server-addr=" + arguments[0]);
        RestClient client = application.getBean(RestClient.Builder.class).build();
        Customer customer = application.getBean(Customer.class);
        Calls.repeat(() -> client.get()
                .uri("http://orders/place?customer={name}", customer.name())
                .retrieve()
                .body(String.class));
    }

    @Bean
    @LoadBalanced
    RestClient.Builder balanced() {
        return RestClient.builder();
    }

    /** Spring makes a new one when the config changes. */
    @RefreshScope
    static class Customer {
        @Value("${shop.customer}")
        private String name;

        String name() {
            return name;
        }
    }
}
