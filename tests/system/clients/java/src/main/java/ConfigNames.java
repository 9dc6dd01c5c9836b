import com.alibaba.nacos.api.config.ConfigFactory;
import com.alibaba.nacos.api.config.ConfigService;
import com.alibaba.nacos.api.config.listener.AbstractFuzzyWatchEventWatcher;
import com.alibaba.nacos.api.config.listener.ConfigFuzzyWatchChangeEvent;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.TimeUnit;

/** Watches which configs exist. Only nacos-client 3.x can do that, so older versions are built without this file. */
public class ConfigNames extends AbstractFuzzyWatchEventWatcher {
    /** Prints the configs that exist, and then each that appears or disappears. */
    public static void watch(Properties server, String pattern) throws Exception {
        server.setProperty("clientWorkerThreadCount", "4"); // the default of 3.0.3 is too few on a small machine
        ConfigService config = ConfigFactory.createConfigService(server);
        Set<String> known = config.fuzzyWatchWithGroupKeys(pattern, Client.GROUP, new ConfigNames()).get(20, TimeUnit.SECONDS);
        Client.say("KNOWN", Client.join(known.stream().map(key -> key.substring(0, key.indexOf('+')))));
        Client.obey(words -> { });
        config.shutDown();
    }

    @Override
    public void onEvent(ConfigFuzzyWatchChangeEvent event) {
        Client.say(event.getChangedType(), event.getDataId());
    }
}
