// A developer who may only read sees drains, gray releases and anonymous access on the first screen.

import { join } from "node:path";
import { NacosClient } from "./client.js";
import { PASSWORD, RosterNode } from "./node.js";
import { DESKTOP, inspect, logInAs, must, openPage, PHONE, step, TABLET } from "./steps.js";

const HOSTS = ["127.0.0.5", "127.0.0.6"];
const CONFIG = "/console/config?namespace=staging&dataId=orders.yaml";
const SERVICE = "/console/service?namespace=prod&service=orders";

const post = (node, path, body) => node.ask("POST", `/roster/v1${path}`, body);
const section = (page, name) => page.getByRole("navigation").getByRole("link", { name, exact: true });

/** `public` stays empty, `prod` gets the services, and `staging` the configs. Returns the clients. */
async function fill(node) {
  for (const id of ["prod", "staging"]) await post(node, "/namespaces", { id, name: id });
  await node.ask("POST", `/v3/auth/user?${new URLSearchParams({ username: "bob", password: PASSWORD })}`);
  await node.ask("POST", "/v3/auth/role?role=developers&username=bob");
  await node.ask("POST", "/v3/auth/permission?role=developers&resource=*:*:*&action=r");

  await node.register("cart", "10.0.0.7", 8080, { namespace: "prod", group: "shop" });
  await post(node, "/configs/apply", { namespace: "staging", publish: [{ dataId: "orders.yaml", content: "pool: 20\n" }] });
  await post(node, "/configs/content", { namespace: "staging", dataId: "manual.yaml", content: "a: 1\n" });

  const clients = [];
  for (const ip of HOSTS) {
    await node.register("orders", ip, 8080, { namespace: "prod" });
    const client = await NacosClient.connect(node, "orders", ip);
    await client.call("SubscribeServiceRequest", { namespace: "prod", groupName: "shop", serviceName: "cart", subscribe: true });
    for (const dataId of ["orders.yaml", "orders-prod.yaml"]) await client.listen("staging", dataId);
    clients.push(client);
  }
  return clients;
}

async function isOnFirstScreen(locator) {
  const { y, height } = await locator.boundingBox();
  must(y + height <= locator.page().viewportSize().height, `${locator} is below the first screen`);
}

async function openLists(page) {
  await section(page, "Services").click();
  await page.getByRole("link", { name: "orders", exact: true }).waitFor();
  await section(page, "Configurations").click();
  await page.getByRole("link", { name: "orders.yaml" }).waitFor();
}

async function watchHostDrain(page, node) {
  const cells = async (name) => (await page.getByRole("row", { name }).getByRole("cell").allInnerTexts()).join("|").replaceAll(/\s+/g, " ");
  await page.goto(`${node.url}/console/services`);
  must((await cells("cart")) === "shop|Healthy|1|1|2", await cells("cart"));
  must((await cells("orders")) === "DEFAULT_GROUP|Healthy|2|2|0", await cells("orders"));

  await post(node, "/hosts/maintenance", { namespace: "prod", ip: HOSTS[0], reason: "kernel update", graceMillis: 0 });
  await page.getByText("Partly available").waitFor();
  must((await cells("orders")) === "DEFAULT_GROUP|Partly available 1 in maintenance|1|2|0", await cells("orders"));

  await page.getByRole("link", { name: "orders", exact: true }).click();
  await page.getByRole("heading", { name: "orders Partly available" }).waitFor();
  await page.getByRole("link", { name: "Available: 1" }).waitFor();
  await isOnFirstScreen(page.getByText("Instances: 1 in maintenance"));
}

async function followLinkToGrayRelease(page, node) {
  await post(node, "/configs/content", { namespace: "staging", dataId: "orders.yaml", content: "pool: 40\n", grayIps: HOSTS });
  await page.goto(node.url + SERVICE);
  const configs = page.getByRole("region", { name: "Configurations" });
  await configs.getByRole("row", { name: "orders-prod.yaml" }).getByText("Does not exist").waitFor();
  await configs.getByRole("row", { name: "orders.yaml" }).getByText("Gray release: beta").waitFor();

  await configs.getByRole("link", { name: "orders.yaml" }).click();
  await page.locator(".cm-editor").waitFor();
  for (const text of ["Gray release beta is running.", "instead of the normal content: 2 / 2", "Listeners: 2", "2 outdated", "Managed in Git (roster config apply)"]) {
    await isOnFirstScreen(page.getByText(text));
  }
}

async function seeDrift(page, node) {
  await post(node, "/configs/content", { namespace: "staging", dataId: "orders.yaml", content: "pool: 30\n" });
  await page.goto(node.url + CONFIG);
  await isOnFirstScreen(page.getByText("Managed in Git, but changed since the last apply"));
  await page.goto(`${node.url}/console/config?namespace=staging&dataId=manual.yaml`);
  await isOnFirstScreen(page.getByText("Not managed in Git"));
}

async function seeAnonymousAccess(page, node) {
  await page.goto(`${node.url}/console/namespaces`);
  const marked = await page.getByRole("rowheader", { name: "Anonymous access" }).getByRole("link").allInnerTexts();
  must(marked.join() === "staging", `marked: ${marked}`);

  for (const [path, count] of [[CONFIG, 1], ["/console/configs", 1], ["/console/services?namespace=staging", 1], [SERVICE, 0], ["/console/services?namespace=*", 0]]) {
    await page.goto(node.url + path);
    must((await page.getByText("Anonymous access").count()) === count, path);
  }
}

async function seeDeniedRegistration(page, node) {
  const service = `${node.url}/console/service?namespace=prod&service=billing`;
  await page.goto(service);
  await isOnFirstScreen(page.getByText("Its provider may be down"));

  const login = await node.ask("POST", `/v3/auth/user/login?${new URLSearchParams({ username: "bob", password: PASSWORD })}`);
  const query = new URLSearchParams({ namespaceId: "prod", serviceName: "billing", ip: HOSTS[0], port: 8080, accessToken: JSON.parse(login).accessToken });
  const { status } = await fetch(`${node.url}/nacos/v1/ns/instance?${query}`, { method: "POST" });
  must(status === 403, `the registration got ${status}`);

  await page.goto(service);
  await isOnFirstScreen(page.getByText(/was denied.*write permission/).first());
}

async function lookAtPages(browser, node, pictures, viewport, locale, user) {
  const page = await openPage(browser, { viewport, locale });
  await logInAs(page, node, user, PASSWORD);
  for (const [name, path] of Object.entries({ services: "/console/services", service: SERVICE, config: CONFIG, namespaces: "/console/namespaces" })) {
    await page.goto(node.url + path);
    if (name === "config") await page.locator(".cm-editor").waitFor();
    await inspect(page, join(pictures, `temporary-${name}-${viewport.width}-${locale}.png`), name === "service");
  }
  await page.context().close();
}

export async function seeTemporaryState(browser, program, pictures) {
  const node = await RosterNode.start(program, ["--port", "0", "--anonymous-namespaces", "staging"]);
  let clients = [];
  try {
    clients = await fill(node);
    const page = await openPage(browser);
    await logInAs(page, node, "bob", PASSWORD);
    await step("the first click on a list skips the empty default namespace", () => openLists(page));
    await step("the service list has groups and subscribers, and counts what a host drain leaves", () => watchHostDrain(page, node));
    await step("a service links to its configs, whose first screen shows a gray release", () => followLinkToGrayRelease(page, node));
    await step("a config says whether Git manages it", () => seeDrift(page, node));
    await step("namespaces with anonymous access are marked", () => seeAnonymousAccess(page, node));
    await step("a missing service may be down, and names a denied registration", () => seeDeniedRegistration(page, node));
    for (const [viewport, locale, user] of [[DESKTOP, "en", "nacos"], [TABLET, "zh", "bob"], [PHONE, "en", "bob"]]) {
      await step(`these pages have no barriers, ${viewport.width} pixels wide`, () => lookAtPages(browser, node, pictures, viewport, locale, user));
    }
  } finally {
    for (const client of clients) client.kill();
    node.stop();
  }
}
