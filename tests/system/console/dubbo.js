// Applications with the names, the metadata and the connections of Dubbo 3.3.7. One of them dies of a bad config.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { NacosClient } from "./client.js";
import { losses } from "./incidents.js";
import { PASSWORD } from "./node.js";
import { DESKTOP, inspect, logInAs, must, openPage, press, step } from "./steps.js";

const PORTS = { orders: 20880, cart: 20881, billing: 20882 };
const INTERFACES = {
  orders: ["OrderService", "OrderQueryService", "RefundService", "InvoiceService", "ShipmentTrackingService"],
  cart: ["CartService", "CouponService", "PriceService", "WishlistService", "CheckoutService"],
  billing: ["PaymentService", "LedgerService", "TaxService", "DunningService", "StatementService"],
};
const GOOD = "dubbo:\n  provider:\n    timeout: 3000\n    threads: 200\n";
/** Real processes do not start or crash at the same instant. If they did, `push_window` would delay all pushes but the first. */
const PROCESS_INTERVAL_MILLIS = 250;
const range = (count) => Array.from({ length: count }, (_, number) => number + 1);
const interfacesOf = (name) => INTERFACES[name].map((type) => `com.example.shop.${name}.api.${type}`);
const serviceOf = (path) => `providers:${path}::`;
const [ORDERS, CART] = ["orders", "cart"].map((name) => serviceOf(interfacesOf(name)[0]));

const applicationMetadata = (port) => ({
  "dubbo.endpoints": `[{"port":${port},"protocol":"dubbo"}]`,
  "dubbo.metadata-service.url-params": `{"prefer.serialization":"hessian2,fastjson2","version":"1.0.0","dubbo":"2.0.2","release":"3.3.7","side":"provider","port":"${port}","protocol":"dubbo"}`,
  "dubbo.metadata.revision": "d035e7b9218c1005240b29c63844def7",
  "dubbo.metadata.storage-type": "local",
  "meta-v": "1.0.0",
  timestamp: "1798731016925",
});
const interfaceMetadata = (application, path) => ({
  application, path, interface: path, category: "providers", deprecated: "false", dubbo: "2.0.2", dynamic: "true", generic: "false",
  "mcp.enabled": "false", methods: "cancel,create,findByCustomer,findById,list,update", "prefer.serialization": "hessian2,fastjson2",
  protocol: "dubbo", release: "3.3.7", revision: "1.4.2", "service-name-mapping": "true", side: "provider", timestamp: "1798731016925",
});

const publish = (node, dataId, content, more = {}) => node.ask("POST", "/roster/v1/configs/content", { dataId, content, ...more });

/** Starts one process, and returns its connections. None of them names the application, and a provider subscribes to itself. */
async function start(node, name, ip, ...callees) {
  const connections = await Promise.all(range(3).map(() => NacosClient.connect(node, "unknown", ip)));
  const [byApplication, byInterface, configs] = connections;
  await configs.listen("", `${name}.yaml`);
  await configs.listen("", `${name}-app.configurators`, "dubbo");
  for (const path of interfacesOf(name)) await byInterface.register(serviceOf(path), ip, PORTS[name], undefined, interfaceMetadata(`${name}-app`, path));
  await byApplication.register(`${name}-app`, ip, PORTS[name], undefined, applicationMetadata(PORTS[name]));
  for (const path of [name, ...callees].flatMap(interfacesOf)) await byInterface.subscribe(serviceOf(path));
  for (const callee of callees) await byApplication.subscribe(`${callee}-app`);
  await setTimeout(PROCESS_INTERVAL_MILLIS);
  return connections;
}

/** Gives the namespace `staging` more services, instances and configs than a page has room for. */
async function fillStaging(node) {
  const namespace = "staging";
  await node.ask("POST", "/roster/v1/namespaces", { id: namespace, name: namespace });
  await Promise.all(range(131).map((number) => publish(node, `job-${number}.txt`, "x".repeat(number), { namespace })));
  for (const number of range(60)) {
    await node.register(`batch-${number}`, "10.1.0.1", number, { namespace });
    await node.register("workers", `10.1.1.${number}`, 80, { namespace, weight: number / 2 });
  }
}

async function selectAllPages(page, node) {
  const exported = async () => {
    const [download] = await Promise.all([page.waitForEvent("download"), press(page, "Export")]);
    return new Set(readFileSync(await download.path(), "latin1").match(/job-\d+\.txt/g)).size;
  };
  for (const [search, count] of [["&name=job-13", 3], [`&content=${"x".repeat(61)}`, 71], ["", 131]]) {
    await page.goto(`${node.url}/console/configs?namespace=staging${search}`);
    await page.getByLabel("Select all").check();
    await page.getByText(`Selected: ${count} / ${count}`).waitFor();
    must((await exported()) === count, `the export has not ${count} configs`);
  }
  await page.getByLabel("Select job-1.txt").uncheck();
  await page.getByText("Selected: 49 / 131").waitFor();
  must((await exported()) === 49, "the export differs from the selection");
  await page.getByLabel("Select all").check();
  await press(page, "Remove");
  await page.waitForURL(/change/);
  must((await page.locator("tbody form.request").count()) === 131, "the removal has fewer");
}

const firstRowIs = (within, name) => within.getByRole("rowheader").first().filter({ hasText: name }).waitFor();

async function sortDescending(within, name) {
  for (const direction of ["ascending", "descending"]) {
    await within.getByRole("columnheader", { name, exact: true }).locator(".sort").click();
    await within.locator(`[aria-sort=${direction}]`).waitFor();
  }
}

async function sortTables(page, node) {
  for (const [path, column, first, onNextPage] of [
    ["configs?", "Bytes", "job-131.txt", "job-81.txt"],
    ["services?", "Instances", "workers", "batch-54"],
    ["service?service=workers&", "Weight", "10.1.1.60:80", "10.1.1.10:80"],
  ]) {
    await page.goto(`${node.url}/console/${path}namespace=staging`);
    await sortDescending(page, column);
    await firstRowIs(page, first);
    await page.getByRole("link", { name: "Next" }).click();
    await firstRowIs(page, onNextPage);
  }

  // The browser sorts a table without pages, and keeps the order through a live update.
  await page.goto(`${node.url}/console/service?service=${ORDERS}`);
  const subscribers = page.getByRole("region", { name: "Subscribers" });
  await sortDescending(subscribers, "Client");
  await page.evaluate(() => new Promise((resolve) => {
    document.addEventListener("refreshed", resolve);
    document.dispatchEvent(new Event("changed"));
  }));
  await firstRowIs(subscribers, "127.0.3.10");
}

async function compactService(page, node, pictures) {
  await page.goto(`${node.url}/console/service?service=${ORDERS}`);
  const row = page.getByRole("region", { name: "Instances", exact: true }).getByRole("row", { name: "127.0.1.1" });
  const { height } = await row.boundingBox();
  must(height < 60, `the row is ${height} pixels high`);
  await row.locator("summary").click();
  await row.getByText("hessian2,fastjson2").waitFor();
  const callers = await page.getByRole("region", { name: "Dependencies" }).getByRole("rowheader").allInnerTexts();
  must(callers.join() === "cart-app,billing-app", `the callers: ${callers}`);
  await inspect(page, join(pictures, "dubbo-metadata.png"), true);
}

async function harmlessDeregistration(page, node, pictures) {
  await node.ask("DELETE", "/roster/v1/instances?namespace=staging&service=batch-1&ip=10.1.0.1&port=1");
  for (const path of ["services?", "service?service=batch-1&", "?"]) {
    await page.goto(`${node.url}/console/${path}namespace=staging`);
    await page.getByText("Deregistered", { exact: true }).waitFor();
    must((await page.locator("main .bad").count()) === 0, `something is red at ${path}`);
  }
  await losses(page).getByText("nobody subscribes to it").waitFor();
  await inspect(page, join(pictures, "dubbo-harmless.png"));
}

async function badConfig(page, node, providers, pictures) {
  await page.goto(`${node.url}/console/?namespace=public`);
  await publish(node, "orders.yaml", GOOD.replace("200", "0"));
  // This one is newer, and its listener runs on the same host, but lives on.
  await publish(node, "cart.yaml", GOOD.replace("200", "300"));
  for (const connections of providers) {
    connections.forEach((client) => client.kill());
    await setTimeout(PROCESS_INTERVAL_MILLIS);
  }

  await losses(page).getByText(/orders-app lost 3 of 3 instances .* ago; 2 applications call it/).waitFor();
  await losses(page).getByText("Services: 6").waitFor();
  await losses(page).getByText(/nacos published version \d+ of orders.yaml/).waitFor();
  must((await losses(page).count()) === 1, "it is one incident");
  must(!(await losses(page).innerText()).includes("cart.yaml"), "an unrelated config is blamed");
  await page.getByRole("region", { name: "Recent changes" }).getByRole("link", { name: "orders.yaml" }).first().waitFor();
  await page.screenshot({ path: join(pictures, "dubbo-overview.png") });
  await inspect(page, join(pictures, "dubbo-overview-whole.png"), true);
  await losses(page).getByRole("link").first().click();
  await page.getByRole("region", { name: "What happened" }).getByRole("link", { name: "orders.yaml" }).waitFor();
  await page.setViewportSize({ ...DESKTOP, height: 1400 });
  await inspect(page, join(pictures, "dubbo-service.png"));
  await page.setViewportSize(DESKTOP);
}

async function namespaceMenu(page, node) {
  await page.goto(`${node.url}/console/?namespace=public`);
  await page.getByRole("link", { name: "Instances: 31" }).waitFor();
  await page.getByRole("combobox", { name: "Namespace" }).selectOption("staging");
  await losses(page).getByText("batch-1").waitFor();
  must(!(await page.locator("main").innerText()).includes("orders"), "it shows another namespace");
  await page.getByRole("link", { name: "Services with losses in other namespaces: 6" }).click();
  await losses(page).first().getByText("orders-app lost").waitFor();
  await page.getByRole("combobox", { name: "Namespace" }).selectOption("public");
  await page.waitForURL(/console\/\?namespace=public$/);
}

async function readOnlyUser(page, node) {
  await node.ask("POST", "/roster/v1/access/grant", { role: "support", namespace: "public", action: "r", user: "ann", password: PASSWORD });
  await logInAs(page, node, "ann", PASSWORD);
  await losses(page).getByText("of orders.yaml").waitFor();
  must((await page.getByText("Roll back").count()) === 0, "a reader is offered the rollback");
  await page.context().close();
}

async function rollBack(page, node, pictures) {
  await page.goto(`${node.url}/console/`);
  await press(page, "Roll back");
  await page.getByRole("dialog").getByText("threads: 200").waitFor();
  await inspect(page, join(pictures, "dubbo-rollback.png"));
  await press(page, "Publish");
  await page.getByRole("heading", { name: "orders.yaml", level: 1 }).waitFor();
  must((await node.get("/configs/content", { dataId: "orders.yaml" })).content === GOOD, "the content is not back");
  await page.goto(`${node.url}/console/`);
  await losses(page).getByText("It has been changed again since.").waitFor();
  must((await page.getByText("Roll back").count()) === 0, "it is offered twice");
}

async function nothingHidden(page, node) {
  await page.goto(`${node.url}/console/config?dataId=orders.yaml&revision=${node.revisions[1]}&compare=${node.revisions[0]}`);
  const [frame, line] = await Promise.all([page.locator(".diff"), page.locator(".diff tr").last()].map((part) => part.boundingBox()));
  must(line.y + line.height <= frame.y + frame.height, "the last line of the diff is hidden");

  await Promise.all(range(40).map((number) => publish(node, `more-${number}.txt`, "x", { namespace: "staging" })));
  await page.goto(`${node.url}/console/audit`);
  await page.getByRole("link", { name: "Next" }).waitFor();
  const { height } = await page.locator("tbody tr").first().boundingBox();
  must(height < 90, `the row of a new config is ${height} pixels high`);
  await page.getByRole("link", { name: "Next" }).click();
  await page.getByRole("link", { name: "First page" }).waitFor();
  await page.locator("tbody tr").first().waitFor();
}

/** `lookAtAll` takes a picture of each page. It gets those URLs that differ from the usual ones. */
export async function runDubbo(browser, node, pictures, lookAtAll) {
  await fillStaging(node);
  await node.register("ledger", "127.0.0.1", node.grpcPort, { ephemeral: false });
  for (const name of Object.keys(INTERFACES)) {
    await publish(node, `${name}.yaml`, GOOD);
    for (const path of interfacesOf(name)) {
      await publish(node, path, `${name}-app`, { group: "mapping" });
      await publish(node, `${path}:::provider:${name}-app`, JSON.stringify({ parameters: interfaceMetadata(`${name}-app`, path) }), { group: "dubbo" });
    }
  }
  const providers = [];
  for (const host of range(3)) providers.push(await start(node, "orders", `127.0.1.${host}`));
  for (const ip of ["127.0.1.1", "127.0.2.2", "127.0.2.3"]) await start(node, "cart", ip, "orders", "billing");
  for (const ip of ["127.0.3.9", "127.0.3.10"]) await start(node, "billing", ip, "orders");

  const page = await openPage(browser);
  await logInAs(page, node, "nacos", PASSWORD);
  await step("Select all means all pages of the search", () => selectAllPages(page, node));
  await step("tables sort across their pages", () => sortTables(page, node));
  await step("17 entries of metadata take one line, and callers are applications", () => compactService(page, node, pictures));
  await step("a deregistration that hurts nobody is not red", () => harmlessDeregistration(page, node, pictures));
  await step("a dead application is one incident that names its config", () => badConfig(page, node, providers, pictures));
  await step("the overview obeys the namespace menu", () => namespaceMenu(page, node));
  await step("a reader is offered no rollback", async () => readOnlyUser(await openPage(browser), node));

  await page.goto("about:blank");
  node.revisions = (await node.get("/configs/versions", { dataId: "orders.yaml" })).versions.map(({ revision }) => revision);
  node.configIds = (await node.get("/configs", { query: "cart", limit: 4 })).configs.map(({ configId }) => configId);
  const change = `/console/service/change?service=${CART}&instance=127.0.2.2:${PORTS.cart}/DEFAULT`;
  await lookAtAll({
    service: `/console/service?service=${CART}`,
    unhealthy: `/console/service?service=${ORDERS}`,
    instance: `/console/history?service=${ORDERS}&ip=127.0.1.1&port=${PORTS.orders}`,
    address: "/console/history?ip=127.0.1.1",
    subscriber: "/console/services?query=127.0.3",
    change: `${change}&action=disable`,
    metadata: `${change}&action=metadata`,
    config: "/console/config?dataId=cart.yaml",
  });
  await step("the incident offers the rollback", () => rollBack(page, node, pictures));
  await step("a diff shows its last line, and the audit log leads to its older entries", () => nothingHidden(page, node));
}
