// Asks DNS for an instance before each request. The arguments are the DNS servers. It ends when its input is closed.
import java.io.IOException;
import java.net.HttpURLConnection;
import java.net.URI;
import java.util.Arrays;
import java.util.Hashtable;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.Collectors;
import javax.naming.NamingException;
import javax.naming.directory.Attribute;
import javax.naming.directory.InitialDirContext;

public class Client {
    public static void main(String[] servers) throws Exception {
        var settings = new Hashtable<String, String>();
        settings.put("java.naming.factory.initial", "com.sun.jndi.dns.DnsContextFactory");
        settings.put(
            "java.naming.provider.url",
            Arrays.stream(servers).map(server -> "dns://" + server).collect(Collectors.joining(" ")));
        settings.put("com.sun.jndi.dns.timeout.initial", "500");
        settings.put("com.sun.jndi.dns.timeout.retries", "3");
        var dns = new InitialDirContext(settings);
        var end = new Thread(() -> {
            try {
                while (System.in.read() >= 0) {}
            } catch (IOException closed) {
                // The same as its end.
            }
            System.exit(0);
        });
        end.setDaemon(true);
        end.start();
        for (;; Thread.sleep(20)) {
            try {
                System.out.println("ok " + request(dns));
            } catch (IOException | NamingException error) {
                System.out.println("failed " + error.toString().replace('\n', ' '));
            }
        }
    }

    private static Attribute ask(InitialDirContext dns, String name, String type) throws NamingException {
        var found = dns.getAttributes(name, new String[] {type}).get(type);
        if (found == null) {
            throw new NamingException("no " + type + " record of " + name);
        }
        return found;
    }

    private static String request(InitialDirContext dns) throws IOException, NamingException {
        var records = ask(dns, "_orders._tcp.service.nacos", "SRV");
        // Priority, weight, port and target.
        var chosen = records.get(ThreadLocalRandom.current().nextInt(records.size())).toString().split(" ");
        var ip = ask(dns, chosen[3], "A").get();
        var connection = (HttpURLConnection) URI.create("http://" + ip + ":" + chosen[2] + "/").toURL().openConnection();
        connection.setConnectTimeout(5000);
        connection.setReadTimeout(5000);
        try (var body = connection.getInputStream()) {
            return new String(body.readAllBytes());
        }
    }
}
