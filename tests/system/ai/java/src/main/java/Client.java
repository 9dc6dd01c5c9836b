import com.alibaba.nacos.api.ai.AiFactory;
import com.alibaba.nacos.api.ai.AiService;
import com.alibaba.nacos.api.ai.listener.AbstractNacosAgentCardListener;
import com.alibaba.nacos.api.ai.listener.AbstractNacosMcpServerListener;
import com.alibaba.nacos.api.ai.listener.NacosAgentCardEvent;
import com.alibaba.nacos.api.ai.listener.NacosMcpServerEvent;
import com.alibaba.nacos.api.ai.model.a2a.AgentCapabilities;
import com.alibaba.nacos.api.ai.model.a2a.AgentCard;
import com.alibaba.nacos.api.ai.model.a2a.AgentCardDetailInfo;
import com.alibaba.nacos.api.ai.model.a2a.AgentEndpoint;
import com.alibaba.nacos.api.ai.model.mcp.McpServerBasicInfo;
import com.alibaba.nacos.api.ai.model.mcp.McpServerDetailInfo;
import com.alibaba.nacos.api.ai.model.mcp.McpServerRemoteServiceConfig;
import com.alibaba.nacos.api.ai.model.mcp.McpTool;
import com.alibaba.nacos.api.ai.model.mcp.McpToolSpecification;
import com.alibaba.nacos.api.ai.model.mcp.registry.ServerVersionDetail;
import com.alibaba.nacos.api.exception.NacosException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Scanner;
import java.util.stream.Collectors;

/** The test client for the AiService of nacos-client. ../README.md describes its commands. */
public class Client {
    private static final String HOST = "127.0.0.5";

    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        settings.put("serverAddr", arguments[0]);
        settings.put("username", System.getenv("NACOS_USERNAME"));
        settings.put("password", System.getenv("NACOS_PASSWORD"));
        AiService registry = AiFactory.createAiService(settings);
        System.out.println("READY");

        Scanner input = new Scanner(System.in);
        while (input.hasNextLine()) {
            String[] words = input.nextLine().split(" ");
            try {
                System.out.println("RESULT " + run(registry, words[0], words[1], words));
            } catch (NacosException error) {
                System.err.println(error);
                System.out.println("RESULT error " + error.getErrCode());
            }
        }
        System.exit(0);
    }

    private static String run(AiService registry, String command, String name, String[] words) throws NacosException {
        String version = words.length > 2 ? words[2] : null;
        switch (command) {
            case "get-server":
                return show(registry.getMcpServer(name, version));
            case "get-card":
                return show(registry.getAgentCard(name, version == null ? "" : version));
            case "release-server":
                registry.releaseMcpServer(server(name, version), tools(words[3]));
                break;
            case "release-card":
                registry.releaseAgentCard(card(name, version));
                break;
            case "register-server":
                registry.registerMcpServerEndpoint(name, HOST, Integer.parseInt(words[3]), version);
                break;
            case "deregister-server":
                registry.deregisterMcpServerEndpoint(name, HOST, Integer.parseInt(words[3]));
                break;
            case "register-agent":
                List<AgentEndpoint> endpoints = new ArrayList<>();
                for (String port : words[3].split(",")) {
                    endpoints.add(endpoint(version, port));
                }
                if (endpoints.size() == 1) {
                    registry.registerAgentEndpoint(name, endpoints.get(0));
                } else {
                    registry.registerAgentEndpoint(name, endpoints);
                }
                break;
            case "deregister-agent":
                registry.deregisterAgentEndpoint(name, endpoint(version, words[3]));
                break;
            case "subscribe-server":
                registry.subscribeMcpServer(name, new AbstractNacosMcpServerListener() {
                    @Override
                    public void onEvent(NacosMcpServerEvent event) {
                        System.out.println("SERVER " + show(event.getMcpServerDetailInfo()));
                    }
                });
                break;
            case "subscribe-card":
                registry.subscribeAgentCard(name, new AbstractNacosAgentCardListener() {
                    @Override
                    public void onEvent(NacosAgentCardEvent event) {
                        System.out.println("CARD " + show(event.getAgentCard()));
                    }
                });
                break;
            default:
                throw new IllegalArgumentException(command);
        }
        return "ok";
    }

    private static String show(McpServerDetailInfo server) {
        String ports = server.getBackendEndpoints().stream()
                .map(endpoint -> String.valueOf(endpoint.getPort()))
                .collect(Collectors.joining(","));
        String tool = server.getToolSpec().getTools().get(0).getName();
        return server.getVersionDetail().getVersion() + " " + tool + " [" + ports + "]";
    }

    private static String show(AgentCardDetailInfo card) {
        return card.getVersion() + " " + card.getUrl();
    }

    private static McpServerBasicInfo server(String name, String version) {
        McpServerBasicInfo server = new McpServerBasicInfo();
        server.setName(name);
        server.setProtocol("mcp-sse");
        server.setFrontProtocol("mcp-sse");
        server.setVersionDetail(new ServerVersionDetail());
        server.getVersionDetail().setVersion(version);
        server.setRemoteServerConfig(new McpServerRemoteServiceConfig());
        server.getRemoteServerConfig().setExportPath("/sse");
        return server;
    }

    private static McpToolSpecification tools(String name) {
        McpTool tool = new McpTool();
        tool.setName(name);
        tool.setInputSchema(Map.of("type", "object"));
        McpToolSpecification tools = new McpToolSpecification();
        tools.setTools(List.of(tool));
        return tools;
    }

    private static AgentCard card(String name, String version) {
        AgentCard card = new AgentCard();
        card.setName(name);
        card.setVersion(version);
        card.setDescription("Plans trips");
        card.setProtocolVersion("0.3.0");
        card.setPreferredTransport("JSONRPC");
        card.setUrl("http://released");
        card.setCapabilities(new AgentCapabilities());
        card.setDefaultInputModes(List.of("text"));
        card.setDefaultOutputModes(List.of("text"));
        card.setSkills(List.of());
        return card;
    }

    private static AgentEndpoint endpoint(String version, String port) {
        AgentEndpoint endpoint = new AgentEndpoint();
        endpoint.setVersion(version);
        endpoint.setAddress(HOST);
        endpoint.setPort(Integer.parseInt(port));
        return endpoint;
    }
}
