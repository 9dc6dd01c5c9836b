import com.alibaba.nacos.api.naming.NamingService;
import com.alibaba.nacos.api.naming.listener.AbstractFuzzyWatchEventWatcher;
import com.alibaba.nacos.api.naming.listener.FuzzyWatchChangeEvent;
import java.util.List;
import java.util.concurrent.TimeUnit;

/** Watches which services exist. Only nacos-client 3.x can do that, so older versions are built without this file. */
public class Names extends AbstractFuzzyWatchEventWatcher {
    /** Prints the services that exist, and then each that appears or disappears. */
    public static void watch(NamingService naming, String pattern) throws Exception {
        Names names = new Names();
        List<String> known =
                naming.fuzzyWatchWithServiceKeys(pattern, Client.GROUP, names).get(20, TimeUnit.SECONDS).getData();
        Client.say("KNOWN", Client.join(known.stream().map(key -> key.substring(key.lastIndexOf('@') + 1))));
        Client.commands(words -> { });
        naming.cancelFuzzyWatch(pattern, Client.GROUP, names);
    }

    @Override
    public void onEvent(FuzzyWatchChangeEvent event) {
        Client.say(event.getChangeType(), event.getServiceName());
    }

    @Override
    public void onPatternOverLimit() {
        Client.say("FAILED", "too many patterns");
    }

    @Override
    public void onServiceReachUpLimit() {
        Client.say("FAILED", "too many services");
    }
}
