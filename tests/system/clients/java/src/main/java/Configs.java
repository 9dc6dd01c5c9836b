import com.alibaba.nacos.api.config.ConfigFactory;
import com.alibaba.nacos.api.config.ConfigService;
import com.alibaba.nacos.api.config.listener.Listener;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Base64;
import java.util.HexFormat;
import java.util.Properties;
import java.util.concurrent.Executor;

/** Runs the commands for configs. */
class Configs {
    static final int TIMEOUT = 5000; // milliseconds

    final ConfigService config;

    Configs(Properties server) throws Exception {
        config = ConfigFactory.createConfigService(server);
    }

    /** The MD5 of a config, or `-` if there is none. */
    static String digest(String text) throws NoSuchAlgorithmException {
        if (text == null || text.isEmpty()) {
            return "-";
        }
        byte[] bytes = text.getBytes(StandardCharsets.UTF_8);
        return HexFormat.of().formatHex(MessageDigest.getInstance("MD5").digest(bytes));
    }

    static String decode(String word) {
        return new String(Base64.getDecoder().decode(word), StandardCharsets.UTF_8);
    }

    void run() throws Exception {
        Client.say("READY");
        Client.obey(this::act);
        config.shutDown();
    }

    void act(String[] words) throws Exception {
        String id = words[1];
        boolean done = switch (words[0]) {
            case "write" -> config.publishConfig(id, Client.GROUP, decode(words[2]));
            case "swap" -> swap(id, words[2], decode(words[3]));
            case "remove" -> config.removeConfig(id, Client.GROUP);
            case "read" -> {
                Client.say("TEXT", digest(config.getConfig(id, Client.GROUP, TIMEOUT)));
                yield true;
            }
            case "listen" -> {
                config.addListener(id, Client.GROUP, new Printer(id));
                yield true;
            }
            default -> throw new IllegalArgumentException("unknown command");
        };
        if (!done) {
            throw new IllegalStateException("the SDK returned false");
        }
    }

    /** Calls the method of the SDK by its name, because 1.x does not have it. */
    boolean swap(String id, String md5, String text) throws Exception {
        return (boolean) ConfigService.class
                .getMethod("publishConfigCas", String.class, String.class, String.class, String.class)
                .invoke(config, id, Client.GROUP, text, md5);
    }

    record Printer(String id) implements Listener {
        @Override
        public Executor getExecutor() {
            return null; // the SDK uses a thread of its own
        }

        @Override
        public void receiveConfigInfo(String text) {
            try {
                Client.say("CHANGED", id, digest(text));
            } catch (NoSuchAlgorithmException impossible) {
                throw new IllegalStateException(impossible);
            }
        }
    }
}
