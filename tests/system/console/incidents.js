// Rehearsals of incidents, on a node that is empty at first.

import { join } from "node:path";
import { filterAuditTrail, seeProblemsOnCall } from "./audit.js";
import { NacosClient } from "./client.js";
import { accessible, DESKTOP, fillDialog, logInAs, must, openPage, press, step } from "./steps.js";
import { PASSWORD, RosterNode } from "./node.js";

const CALLERS = ["checkout", "mobile-api", "billing"];
const range = (count) => Array.from({ length: count }, (_, number) => number + 1);

/** A process that provides a service and subscribes to others. */
async function start(node, service, ip, ...callees) {
  const client = await NacosClient.connect(node, service);
  await client.register(service, ip, 8080);
  for (const callee of callees) await client.subscribe(callee);
  return client;
}

export const losses = (page) => page.getByRole("region", { name: "Losses" }).getByRole("listitem");

/** Causes a loss while the overview is open, and waits until it is on the first screen. */
async function noticed(page, node, text, cause) {
  await page.goto(`${node.url}/console/`);
  const begin = Date.now();
  cause();
  const line = losses(page).filter({ hasText: text });
  await line.waitFor();
  console.log(`on the first screen after ${Date.now() - begin} ms: ${(await line.innerText()).split("\n")[0]}`);
  const { y, height } = await line.boundingBox();
  must(y + height <= DESKTOP.height, "it is below the first screen");
}

async function firstInstance(page, node) {
  await logInAs(page, node, "nacos", PASSWORD);
  const advice = page.getByText(`roster instance register orders 127.0.0.1:8080 --server ${node.url.slice(7)}`);
  await advice.waitFor();
  await accessible(page);
  await node.registerMany(1_000);
  await advice.waitFor({ state: "detached" });
}

async function rollingUpdate(page, node, providers) {
  await page.goto(`${node.url}/console/`);
  for (const host of range(6)) {
    const old = providers.shift();
    await old.register("orders", `10.0.1.${host}`, 8080, "deregisterInstance");
    old.kill();
    must((await node.ask("GET", "/roster/v1/losses")).includes('"incidents":[]'), `a loss at instance ${host}`);
    providers.push(await start(node, "orders", `10.0.0.${host + 4}`, "stock", "payments"));
  }
  await page.getByRole("region", { name: "Recent changes" }).getByText("10.0.0.10:8080").first().waitFor();
  await page.getByText("No service has lost instances").waitFor();
}

async function wrongWeight(page, node, pictures) {
  await page.goto(`${node.url}/console/service?service=orders`);
  const addresses = await page.getByRole("region", { name: "Instances", exact: true }).getByRole("rowheader").allInnerTexts();
  must(addresses.join() === range(6).map((host) => `10.0.0.${host + 4}:8080`).join(), `the order: ${addresses}`);
  await page.getByLabel("Select 10.0.0.5:8080").check();
  await page.getByRole("button", { name: "Change weight" }).click();
  await page.getByText("Called by: billing, checkout, mobile-api").waitFor();
  // The first try is taken back here, and the second one on the page of the service.
  for (const weight of ["10", "100"]) {
    await page.getByLabel("Weight 10.0.0.5:8080").fill(weight);
    await page.getByRole("button", { name: "Apply" }).click();
    await page.getByRole("status").filter({ hasText: "Done" }).waitFor();
    if (weight === "100") break;
    await page.getByRole("button", { name: "Undo" }).click();
    await page.getByRole("status").filter({ hasText: "Undone" }).waitFor();
  }
  await page.getByRole("link", { name: "Back" }).click();
  const weight = (value) => page.getByRole("row", { name: "10.0.0.5:8080" }).getByRole("cell", { name: value, exact: true });
  await weight("100").waitFor();
  await page.screenshot({ path: join(pictures, "incident-weight.png"), fullPage: true });
  await accessible(page);
  await page.getByRole("row", { name: "nacos changed the weight from 1 to 100." }).getByRole("button", { name: "Undo" }).click();
  await weight("1").waitFor();
  await page.goto(`${node.url}/console/audit?within=3600000`);
  await page.getByRole("row", { name: "naming/orders 10.0.0.5:8080 weight: 100.0 -> 1.0" }).waitFor();
}

async function deadHost(page, node) {
  const services = ["cart", "catalog", "coupons", "invoices", "mail", "ratings", "returns", "search", "shipping", "wishlist"];
  const hosts = await Promise.all(range(3).map((host) => Promise.all(services.map((service) => start(node, service, `10.0.2.${host}`)))));
  const text = /10 applications lost 10 instances .* ago on the host 10.0.2.2/;
  await noticed(page, node, text, () => hosts[1].forEach((client) => client.kill()));
  must((await losses(page).count()) === 1, "it is one line");
}

async function outage(page, node, providers, pictures) {
  await noticed(page, node, /orders lost 6 of 6 instances .* ago; 3 applications call it/, () => providers.forEach((client) => client.kill()));
  must((await losses(page).first().innerText()).startsWith("orders"), "the worst is first");
  await page.getByRole("region", { name: "Unavailable services" }).getByRole("link", { name: "orders" }).waitFor();
  must((await page.locator(".chart canvas").count()) === 3, "three graphs");
  await page.screenshot({ path: join(pictures, "incident-overview.png") });
  await accessible(page);
  await losses(page).first().getByRole("link").first().click();
  await page.getByRole("heading", { name: "orders Lost all instances" }).waitFor();
  must((await page.getByRole("row", { name: /Missing since .* killed or crashed/ }).count()) === 6, "six red rows");
  await page.locator(".chart canvas").waitFor();
  await page.getByText("Healthy: 0 to 6, last 0.").waitFor();
  await page.screenshot({ path: join(pictures, "incident-service.png"), fullPage: true });
  await accessible(page);
}

async function restrictedUser(admin, page, node) {
  await node.ask("POST", "/roster/v1/namespaces", { id: "b", name: "b" });
  await node.register("reports", "10.0.4.1", 8080, { namespace: "b" });
  await node.ask("POST", "/roster/v1/configs/content", { namespace: "b", dataId: "Reports.yaml", content: "a: 1" });
  await admin.goto(`${node.url}/console/users`);
  await press(admin, "Give a team access to a namespace");
  await fillDialog(admin, { "Team (a role)": "team-b", Namespace: "b", Member: "bea", "Password, if the member is new": PASSWORD }, "Allow");
  await admin.getByRole("rowheader", { name: "bea" }).waitFor();

  await logInAs(page, node, "bea", PASSWORD);
  must((await page.getByRole("combobox", { name: "Namespace" }).inputValue()) === "b", "it begins in its namespace");
  const menu = await page.getByRole("navigation", { name: "Pages" }).getByRole("listitem").allInnerTexts();
  must(menu.join() === "Overview,Services,Configurations,Cluster,Namespaces", `the menu: ${menu}`);
  await page.keyboard.press("/");
  await page.keyboard.type("rep");
  await page.keyboard.press("Enter");
  await page.getByRole("link", { name: "Reports.yaml" }).waitFor();
  const found = await Promise.all(["reports", "Reports.yaml"].map((name) => page.getByRole("link", { name, exact: true }).getAttribute("href")));
  for (const path of [...found, "/console/", "/console/configs", "/console/cluster", "/console/namespaces"]) {
    must((await page.goto(node.url + path)).ok(), `${path} is rejected`);
    must((await page.locator("main form.request, main form[data-review], main [data-open], main button[value]").count()) === 0, `${path} has a button that changes something`);
    must(!(await page.locator("main").innerText()).includes("orders"), `${path} shows another namespace`);
    await accessible(page);
  }
  await page.goto(`${node.url}/console/service?namespace=public&service=orders&language=zh`);
  await page.getByText("用户 bea 没有执行此操作的权限。").waitFor();
  must(!(await node.ask("GET", "/roster/v1/doctor")).includes("rejected"), "a rejected click is a problem of the cluster");
}

export async function rehearse(browser, node, pictures) {
  const page = await openPage(browser);
  await step("an empty console shows how to register the first instance", () => firstInstance(page, node));
  const providers = await Promise.all(range(6).map((host) => start(node, "orders", `10.0.1.${host}`, "stock", "payments")));
  await Promise.all(["stock", "payments"].map((service, place) => start(node, service, `10.0.3.${place + 1}`)));
  await Promise.all(CALLERS.flatMap((service, place) => range(12).map((host) => start(node, service, `10.0.${place + 5}.${host}`, "orders"))));
  await step("a rolling update is no loss", () => rollingUpdate(page, node, providers));
  await step("a wrong weight is undone with one click", () => wrongWeight(page, node, pictures));
  await step("a dead host under ten services is one line", () => deadHost(page, node));
  await step("a total outage is the first thing on the overview", () => outage(page, node, providers, pictures));
  await step("a restricted user sees only what it may use", async () => restrictedUser(page, await openPage(browser), node));
  await step("whoever may read everything sees the problems", () => seeProblemsOnCall(browser, node));
  await step("the audit log is filtered by namespace and by local time", () => filterAuditTrail(browser, node));
}

/** Prints how long the overview takes on a large node, and on a new one with 1,000 services. They are asked in turn. */
export async function compareOverviews(program, large) {
  const small = await RosterNode.start(program);
  await small.registerMany(1_000).then(() => timeOverviews(small, large)).finally(() => small.stop());
}

async function timeOverviews(small, large) {
  const times = [[], []];
  for (let round = 0; round < 51; round++) {
    for (const [place, node] of [small, large].entries()) {
      const headers = { cookie: `roster-session=${await node.token()}` };
      const begin = performance.now();
      must((await (await fetch(`${node.url}/console/`, { headers })).text()).includes("<h1>Overview"), "the overview");
      times[place].push(performance.now() - begin);
    }
  }
  const [few, many] = times.map((all) => all.sort((a, b) => a - b)[25]);
  console.log(`overview, median: ${few.toFixed(1)} ms with 1,000 services, ${many.toFixed(1)} ms with all, ratio ${(many / few).toFixed(2)}`);
}
