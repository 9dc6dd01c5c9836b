import com.alibaba.nacos.api.config.model.ConfigBasicInfo;
import com.alibaba.nacos.api.config.model.ConfigCloneInfo;
import com.alibaba.nacos.api.config.model.SameConfigPolicy;
import com.alibaba.nacos.api.exception.NacosException;
import com.alibaba.nacos.api.model.Page;
import com.alibaba.nacos.maintainer.client.config.ConfigMaintainerFactory;
import com.alibaba.nacos.maintainer.client.config.ConfigMaintainerService;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/** Manages configs with the maintainer client. Each command on stdin checks some of its operations, and needs those before it. */
public class Client {
    static final String ID = "managed.yaml";
    static final String GROUP = "SHOP";
    static final String SPACE = "managed";

    static ConfigMaintainerService admin;

    public static void main(String[] arguments) throws Exception {
        admin = ConfigMaintainerFactory.createConfigMaintainerService(arguments[0]);
        System.out.println("READY");
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null && !line.equals("quit"); ) {
            String[] words = line.split(" ");
            try {
                act(words);
                System.out.println("OK " + words[0]);
            } catch (NacosException | RuntimeException failure) {
                System.out.println("FAILED " + words[0] + " " + failure);
            }
        }
        System.exit(0);
    }

    static void act(String[] words) throws NacosException {
        switch (words[0]) {
            case "attributes" -> attributes();
            case "search" -> search();
            case "history" -> history();
            case "beta" -> beta();
            case "batch" -> batch();
            case "listeners" -> listeners(words[1], words[2], words[3]);
            default -> throw new IllegalArgumentException("unknown command");
        }
    }

    static void same(Object seen, Object wanted) {
        if (!Objects.equals(seen, wanted)) {
            throw new IllegalStateException("saw " + seen + ", wanted " + wanted);
        }
    }

    static List<String> names(Page<ConfigBasicInfo> page) {
        return page.getPageItems().stream().map(ConfigBasicInfo::getDataId).toList();
    }

    static void attributes() throws NacosException {
        admin.createNamespace(SPACE, SPACE, "");
        same(admin.publishConfig(ID, GROUP, SPACE, "limit: 1", "shop", "ann", "red,small", "limits", "yaml"), true);
        var first = admin.getConfig(ID, GROUP, SPACE);
        same(
                List.of(first.getContent(), first.getAppName(), first.getCreateUser(), first.getConfigTags(), first.getDesc()),
                List.of("limit: 1", "shop", "ann", "red,small", "limits"));
        same(admin.updateConfigMetadata(ID, GROUP, SPACE, "new limits", "green"), true);
        var second = admin.getConfig(ID, GROUP, SPACE);
        same(List.of(second.getId(), second.getDesc(), second.getConfigTags()), List.of(first.getId(), "new limits", "green"));
    }

    static void search() throws NacosException {
        admin.publishConfig("other", GROUP, SPACE, "timeout=5");
        same(names(admin.listConfigs(SPACE)), List.of(ID, "other"));
        same(names(admin.searchConfigs("anage", "", SPACE)), List.of(ID));
        same(names(admin.searchConfigByDetails("", "", SPACE, "blur", "*timeout*", "", "", "", 1, 10)), List.of("other"));
        same(names(admin.listConfigs("", "", SPACE, "yaml", "green", "shop")), List.of(ID));
        same(admin.getConfigListByNamespace(SPACE).size(), 2);
        same(admin.getNamespace(SPACE).getConfigCount(), 2);
    }

    static void history() throws NacosException {
        admin.publishConfig(ID, GROUP, SPACE, "limit: 2");
        var entries = admin.listConfigHistory(ID, GROUP, SPACE, 1, 10).getPageItems();
        same(entries.stream().map(entry -> entry.getOpType().trim()).toList(), List.of("U", "U", "I"));
        same(admin.getConfigHistoryInfo(ID, GROUP, SPACE, entries.get(2).getId()).getContent(), "limit: 1");
        Long id = admin.getConfig(ID, GROUP, SPACE).getId();
        same(admin.getPreviousConfigHistoryInfo(ID, GROUP, SPACE, id).getContent(), "limit: 1");
    }

    static void beta() throws NacosException {
        same(admin.publishBetaConfig(ID, GROUP, SPACE, "limit: 3", "shop", "ann", "", "", "yaml", "127.9.9.9"), true);
        same(admin.queryBeta(ID, GROUP, SPACE).getContent(), "limit: 3");
        same(admin.getConfig(ID, GROUP, SPACE).getContent(), "limit: 2");
        same(admin.stopBeta(ID, GROUP, SPACE), true);
    }

    static void batch() throws NacosException {
        ConfigCloneInfo copy = new ConfigCloneInfo();
        copy.setConfigId(admin.getConfig(ID, GROUP, SPACE).getId());
        copy.setTargetDataId("copy");
        same(admin.cloneConfig(SPACE, List.of(copy), "ann", SameConfigPolicy.ABORT).get("succCount"), 1);
        same(admin.getConfig("copy", GROUP, SPACE).getContent(), "limit: 2");
        same(admin.deleteConfigs(List.of(copy.getConfigId(), admin.getConfig("copy", GROUP, SPACE).getId())), true);
        same(admin.deleteConfig("other", GROUP, SPACE), true);
        same(names(admin.listConfigs(SPACE)), List.of());
    }

    /** The client at this address has the content with this MD5. */
    static void listeners(String id, String address, String md5) throws NacosException {
        same(admin.getListeners(id, "DEFAULT_GROUP").getListenersStatus().get(address), md5);
        Map<String, String> held = admin.getAllSubClientConfigByIp(address, true, "", true).getListenersStatus();
        same(held, Map.of(id + "+DEFAULT_GROUP+public", md5));
    }
}
