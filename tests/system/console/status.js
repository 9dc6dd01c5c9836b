// The console is green only while all is well: its node freezes, a login ends, and services die in another namespace.

import { join } from "node:path";
import { NacosClient } from "./client.js";
import { losses } from "./incidents.js";
import { PASSWORD, RosterNode } from "./node.js";
import { inspect, logInAs, must, openPage, step } from "./steps.js";

const OFFLINE = "This node is not responding";
const range = (count) => Array.from({ length: count }, (_, number) => number + 1);
const notice = (page, text) => page.locator("#stale:not([hidden])", { hasText: text }).waitFor();
const noNotice = (page) => page.locator("#stale").waitFor({ state: "hidden", timeout: 40_000 });
const greenLine = (page) => page.getByRole("region", { name: "Losses" }).locator(".notice.good");

/** The number of visible elements that the page draws in its color for "good". */
const countGreen = (page) => page.evaluate(() => {
  const sample = document.body.appendChild(document.createElement("span"));
  sample.style.color = "var(--good)";
  const green = getComputedStyle(sample).color;
  sample.remove();
  const isGreen = (style) => style.color === green || style.stroke === green;
  return [...document.querySelectorAll("main *")].filter((element) => element.getClientRects().length > 0 && isGreen(getComputedStyle(element))).length;
});

/** Runs `act` while the process of `node` is stopped. Its connections stay open. */
async function whileFrozen(node, act) {
  node.child.kill("SIGSTOP");
  await act().finally(() => node.child.kill("SIGCONT"));
}

async function freezeNodes(browser, nodes, pictures) {
  const page = await openPage(browser);
  const healthy = (count) => page.locator(".facts > div", { hasText: "Healthy nodes" }).getByText(`${count} / 3`).waitFor({ timeout: 60_000 });
  await Promise.all(nodes.map((node) => node.token()));
  await logInAs(page, nodes[0], "nacos", PASSWORD);

  await step("the page Cluster loses its green while its own node is frozen, and gets it back", async () => {
    await page.goto(`${nodes[0].url}/console/cluster`);
    await healthy(3);
    must((await countGreen(page)) > 0, "a healthy cluster is not green");
    await whileFrozen(nodes[0], async () => {
      await notice(page, OFFLINE);
      must((await countGreen(page)) === 0, "something is still green");
      must(!(await page.getByText("The cluster is healthy").isVisible()), "it still says that the cluster is healthy");
      await inspect(page, join(pictures, "status-frozen.png"));
    });
    await noNotice(page);
    await page.getByText("The cluster is healthy").waitFor({ timeout: 60_000 });
  });

  await step("another frozen node is not blamed on this one", async () => {
    await page.evaluate(() => {
      const stale = document.querySelector("#stale");
      window.notices = [];
      new MutationObserver(() => stale.hidden || window.notices.push(stale.textContent)).observe(stale, { attributes: true, childList: true });
    });
    await whileFrozen(nodes[1], () => page.getByRole("cell", { name: /^Down/ }).waitFor({ timeout: 60_000 }));
    const notices = await page.evaluate(() => window.notices);
    must(!notices.join().includes(OFFLINE), `the notices: ${notices}`);
  });
  await page.context().close();
}

/** Connects a process that provides `service` in `namespace`, and subscribes to the `callees` in `prod`. */
async function start(node, namespace, service, ip, ...callees) {
  const client = await NacosClient.connect(node, service);
  const groupName = "DEFAULT_GROUP";
  await client.call("InstanceRequest", { namespace, serviceName: service, groupName, type: "registerInstance", instance: { ip, port: 8080 } });
  for (const serviceName of callees) await client.call("SubscribeServiceRequest", { namespace: "prod", serviceName, groupName, subscribe: true });
  return client;
}

async function loseContact(page, node) {
  // Only its watch refreshes this page, and a silent watch looks like a quiet cluster.
  await page.goto(`${node.url}/console/services?namespace=prod`);
  must((await countGreen(page)) > 0, "a healthy service is not green");
  await page.context().setOffline(true);
  await notice(page, OFFLINE).finally(() => page.context().setOffline(false));
  await noNotice(page);

  // The node answers, but not with the page.
  const url = `${node.url}/console/cluster`;
  await page.goto(url);
  await page.route(url, (route) => route.fulfill({ status: 502, body: "Bad Gateway" }));
  try {
    await notice(page, "This page cannot be updated");
    must((await countGreen(page)) === 0, "something is still green");
  } finally {
    await page.unroute(url);
  }
  await noNotice(page);
}

async function endLogin(page, node) {
  await logInAs(page, node, "nacos", PASSWORD);
  await page.goto(`${node.url}/console/problems`);
  const cookies = await page.context().cookies();
  await page.context().clearCookies();
  await notice(page, "Your session has expired");

  // The visitor logs in again in another tab, and comes back.
  await page.context().addCookies(cookies);
  await page.evaluate(() => window.dispatchEvent(new Event("focus")));
  await noNotice(page);

  await page.goto(`${node.url}/console/services?namespace=prod`);
  await page.context().clearCookies();
  await page.getByLabel("User name").waitFor();
  await page.context().close();
}

async function hiddenCallers(page, node, pictures) {
  await logInAs(page, node, "tess", PASSWORD);
  await greenLine(page).filter({ hasText: "No service that you can read has lost instances" }).waitFor();
  await page.goto(`${node.url}/console/service?namespace=prod&service=orders`);
  must((await page.getByRole("region", { name: "Subscribers" }).getByRole("rowheader").count()) === 7, "seven subscribers");
  const callers = await page.getByRole("region", { name: "Dependencies" }).innerText();
  must(callers.includes("no permission to read their services") && !callers.includes("subscribes to this service"), callers);
  await inspect(page, join(pictures, "status-hidden-callers.png"), true);
  await page.context().close();
}

async function oneCause(page, node, pictures) {
  await page.goto(`${node.url}/console/`);
  await greenLine(page).waitFor();
  await node.ask("DELETE", `/v3/auth/permission?${new URLSearchParams({ role: "apps", resource: "prod:*:*", action: "rw" })}`);
  await losses(page).getByText("15 applications lost 15 instances").waitFor();
  await losses(page).getByText("password or permissions changed").waitFor();
  must((await losses(page).count()) === 1, "it is one banner");
  await inspect(page, join(pictures, "status-one-cause.png"));
}

async function land(page, node) {
  await logInAs(page, node, "nacos", PASSWORD);
  await losses(page).getByText("15 applications lost").waitFor();
  await page.getByRole("combobox", { name: "Namespace" }).selectOption("public");
  await page.getByRole("link", { name: "Services with losses in other namespaces: 15" }).waitFor();
  await page.getByText("No service of this namespace has lost instances").waitFor();
  must((await greenLine(page).count()) === 0, "the line is green");

  // The choice of a namespace does not hide the outage at the next visit.
  await page.goto(`${node.url}/`);
  await losses(page).getByText("15 applications lost").waitFor();
}

async function loseServices(browser, node, pictures) {
  await node.ask("POST", "/roster/v1/namespaces", { id: "prod", name: "prod" });
  await node.ask("POST", "/roster/v1/access/grant", { role: "team", namespace: "prod", action: "r", user: "tess", password: PASSWORD });
  await node.ask("POST", "/v3/auth/user?username=program&password=a-password");
  await node.ask("POST", "/v3/auth/role?role=apps&username=program");
  await node.ask("POST", `/v3/auth/permission?${new URLSearchParams({ role: "apps", resource: "prod:*:*", action: "rw" })}`);
  const body = new URLSearchParams({ username: "program", password: "a-password" });
  const { accessToken } = await (await fetch(`${node.url}/nacos/v1/auth/users/login`, { method: "POST", body })).json();
  const asProgram = { grpcPort: node.grpcPort, token: () => accessToken };
  for (const number of range(15)) await start(asProgram, "prod", number === 1 ? "orders" : `shop-${number}`, `10.0.1.${number}`);
  for (const number of range(7)) await start(node, "public", `caller-${number}`, `10.0.2.${number}`, "orders");

  const page = await openPage(browser);
  await logInAs(page, node, "nacos", PASSWORD);
  await step("a page says so while it cannot reach its node, or cannot be updated", () => loseContact(page, node));
  await step("a page notices the end of its login", async () => endLogin(await openPage(browser), node));
  await step("a team is told of callers that it may not read", async () => hiddenCallers(await openPage(browser), node, pictures));
  await step("fifteen services that are lost for one cause are one banner with that cause", () => oneCause(page, node, pictures));
  await step("an admin lands on the outage in another namespace", async () => land(await openPage(browser), node));
}

export async function checkStatus(browser, program, pictures) {
  const nodes = await RosterNode.startCluster(program);
  await freezeNodes(browser, nodes, pictures).finally(() => nodes.forEach((node) => node.stop()));

  const node = await RosterNode.start(program);
  await loseServices(browser, node, pictures).finally(() => node.stop());
}
