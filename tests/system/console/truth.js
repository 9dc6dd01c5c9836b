// What a page says is true: it names the right cause, shows the server's warnings, and counts what it claims to count.

import { once } from "node:events";
import { createServer } from "node:net";
import { NacosClient } from "./client.js";
import { exported } from "./every-form.js";
import { losses } from "./incidents.js";
import { PASSWORD } from "./node.js";
import { logInAs, must, openPage, press } from "./steps.js";

async function blameDisabling(session) {
  const { page, node } = session;
  const register = async () => (await NacosClient.connect(node, "stock")).register("stock", "127.0.0.2", 80);
  const instance = { service: "stock", ip: "127.0.0.2", port: 80 };
  const checkPage = async () => {
    await session.open("history", instance);
    await page.getByRole("status").getByText("ann disabled it").waitFor();
    await page.getByRole("button", { name: "Undo" }).first().waitFor();
  };
  await node.ask("POST", "/roster/v1/access/grant", { role: "stock", namespace: "public", action: "rw", user: "ann", password: PASSWORD });
  await register();
  await node.ask("POST", "/roster/v1/instances/override", { ...instance, enabled: false }, "ann");
  await node.ask("POST", "/roster/v1/instances/override", { ...instance, metadata: { version: "2" } });
  await checkPage();

  await node.restart();
  await register();
  await checkPage();
}

/** Waits until the overview gives a `cause` for the loss of `service`, and checks that it stays after the instance is removed. */
async function checkCause(session, service, cause, remove) {
  const loss = losses(session.page).filter({ hasText: service });
  await session.open("");
  await loss.getByText(cause).waitFor({ timeout: 60_000 });

  await remove();
  await session.open("service", { service });
  await session.page.getByRole("row", { name: "Missing since" }).getByText(cause).waitFor();
  await session.open("");
  await loss.getByText(cause).waitFor();
  must(!(await loss.innerText()).includes("nacos"), "the operator is blamed");
}

async function failHealthCheck(session) {
  const { node } = session;
  const database = createServer((socket) => socket.destroy());
  await once(database.listen(0, "127.0.0.1"), "listening");
  const instance = { service: "database", ip: "127.0.0.1", port: database.address().port };
  try {
    await node.register("database", instance.ip, instance.port, { ephemeral: false });
    await node.ask("POST", "/roster/v1/services/check", { service: "database", checker: { type: "tcp", intervalMillis: 1000, failureThreshold: 1 } });
  } finally {
    database.close();
  }
  const query = new URLSearchParams({ ...instance, ephemeral: false });
  await checkCause(session, "database", "failed the health check", () => node.ask("DELETE", `/roster/v1/instances?${query}`));
}

async function missHeartbeats(session) {
  const { node } = session;
  const metadata = { "preserved.heart.beat.interval": "1000", "preserved.heart.beat.timeout": "3000", "preserved.ip.delete.timeout": "600000" };
  const query = new URLSearchParams({ serviceName: "legacy", ip: "127.0.0.3", port: 80, metadata: JSON.stringify(metadata) });
  await node.ask("POST", `/nacos/v1/ns/instance?${query}`);
  await checkCause(session, "legacy", "heartbeat", () => node.deregister("legacy", "127.0.0.3", 80));
}

async function suspectProvider(session) {
  const { page, node } = session;
  // Suspicion takes out at most half of the instances.
  const providers = await Promise.all([4, 5].map(async (host) => {
    const client = await NacosClient.connect(node, "mail", "", undefined, true);
    await client.register("mail", `127.0.0.${host}`, 80);
    return client;
  }));
  await session.open("");
  providers[0].freeze();
  await losses(page).filter({ hasText: "mail" }).getByText("its client stopped answering").waitFor({ timeout: 60_000 });
}

async function shareHost(session) {
  const { page, node } = session;
  const clients = [];
  for (const [app, port] of [["billing", 81], ["shop", 82]]) {
    clients.push(await NacosClient.connect(node, app, "127.0.0.6"));
    await clients.at(-1).register(app, "127.0.0.6", port);
  }
  await clients[0].listen("public", "billing.yaml");
  await page.goto(`${node.url}/console/history?ip=127.0.0.6`);
  await page.getByRole("region", { name: "Configurations that this host listens to" }).getByText("billing.yaml").waitFor();

  await session.publish("billing.yaml", "pool: 0");
  clients.forEach((client) => client.kill());
  await session.open("history", { service: "billing" });
  await page.getByText("received this change").waitFor();
  await session.open("history", { service: "shop" });
  await page.getByRole("status").getByText("killed or crashed").first().waitFor();
  must((await page.getByText("received this change").count()) === 0, "the other application has received the change too");
}

async function importConflictMarkers(session) {
  const { page, node, dialog } = session;
  const contents = { "file-a.yaml": "a: 1", "file-b.yaml": "<<<<<<< ours\nb: 1\n=======\nb: 2\n>>>>>>> theirs\n", "file-c.yaml": "c: 1" };
  for (const [dataId, content] of Object.entries(contents)) await session.publish(dataId, content, { skipCheck: true });
  await node.ask("POST", "/roster/v1/namespaces", { id: "imports", name: "imports" });
  await session.open("configs", { namespace: "imports" });
  await press(page, "Import");
  await dialog.locator("[type=file]").setInputFiles(await exported(node, "file-*"));
  await press(page, "Preview");
  await dialog.locator("details", { hasText: "file-b.yaml" }).getByText("The syntax is invalid at line").waitFor();
  await dialog.getByRole("alert").first().waitFor();
  must((await dialog.locator(".state.good").count()) === 2, "the invalid file is green");
}

async function watchMcpServer(session) {
  const { page, node } = session;
  const release = (name) => {
    const serverSpecification = JSON.stringify({ name, protocol: "stdio", versionDetail: { version: "1.0.0" } });
    return node.ask("POST", `/nacos/v3/admin/ai/mcp?${new URLSearchParams({ mcpName: name, serverSpecification })}`);
  };
  await release("weather");
  await session.open("ai");
  await release("calendar");
  await page.getByRole("heading", { name: "calendar" }).waitFor();
}

async function searchAddress(session) {
  for (const ip of ["127.0.1.1", "127.0.1.10"]) await session.node.register("search", ip, 80);
  await session.open("services", { query: "127.0.1.1" });
  await session.page.getByRole("row", { name: "search" }).getByText("127.0.1.1:80", { exact: true }).waitFor();
}

async function countOneNamespace(session) {
  const { node } = session;
  await node.ask("POST", "/roster/v1/namespaces", { id: "small", name: "small" });
  await node.ask("POST", "/roster/v1/access/grant", { role: "small", namespace: "small", action: "r", user: "sam", password: PASSWORD });
  for (const port of [1, 2, 3]) await node.register("reports", "127.0.0.7", port, { namespace: "small" });
  await node.register("elsewhere", "127.0.0.7", 1);

  const page = await openPage(session.page.context().browser());
  await logInAs(page, node, "sam", PASSWORD);
  await page.getByRole("link", { name: "Instances: 3" }).waitFor();
  await page.locator("figcaption", { hasText: /^\s*Instances\s+(0 to 3, last )?3\./ }).waitFor();
  await page.locator("figcaption", { hasText: /Connections\s+All namespaces/ }).waitFor();
}

async function readSeveritiesInChinese(session) {
  await session.node.register("payments", "127.0.0.8", 80, { healthy: false });
  await session.node.subscribe("payments");
  await session.open("problems", { language: "zh" });
  const severities = await session.page.locator("tbody .state").allInnerTexts();
  must(severities.length > 0 && severities.every((text) => ["严重", "警告"].includes(text)), `the severities: ${severities}`);
}

export const TRUTH_TASKS = {
  "learns who disabled an instance, also after a later edit and a restart": blameDisabling,
  "sees a failed health check as the cause, also after a removal": failHealthCheck,
  "sees missed heartbeats as the cause, also after a removal": missHeartbeats,
  "sees a suspicion as the cause": suspectProvider,
  "sees a config change only for the application that listens to it": shareHost,
  "is warned of conflict markers in an import": importConflictMarkers,
  "sees a new MCP server": watchMcpServer,
  "gets the address that she has searched for": searchAddress,
  "sees the same count in the tile and the graph of one namespace": countOneNamespace,
  "reads the severities of problems in Chinese": readSeveritiesInChinese,
};
