// The steps of somebody who uses the console. Each step prints whether it worked.

import { mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { chromium, firefox } from "playwright-core";
import { watchCluster } from "./cluster.js";
import { EDITOR_TASKS, workBesideColleague } from "./colleagues.js";
import { workDaily } from "./daily.js";
import { DEAD_END_TASKS } from "./dead-ends.js";
import { runDubbo } from "./dubbo.js";
import { tryEveryForm } from "./every-form.js";
import { compareOverviews, rehearse } from "./incidents.js";
import { maintainHost } from "./maintenance.js";
import { freePort, PASSWORD, RosterNode } from "./node.js";
import { migrate } from "./origins.js";
import { previewChanges } from "./plans.js";
import { useThroughProxy } from "./proxy.js";
import { rotatePassword } from "./rotation.js";
import { signOn, signOnThroughProxy } from "./sign-on.js";
import { compareSpeed } from "./speed.js";
import { checkStatus } from "./status.js";
import { accessible, DESKTOP, finish, inspect, logInAs, must, openPage, PHONE, scriptErrors, step, TABLET } from "./steps.js";
import { seeTemporaryState } from "./temporary-state.js";
import { TRUTH_TASKS } from "./truth.js";
import { typeWrongNames } from "./wrong-names.js";

const [program, executablePath, pictures, firefoxPath] = process.argv.slice(2);
const SERVICES = Number(process.env.SERVICES ?? 100_000);
/** The pages that exist on a node without any data. */
const EMPTY_PAGES = ["overview", "services", "search", "history", "configs", "new", "cluster", "origins", "problems", "namespaces", "users", "account", "audit"];
/** Each size is seen in both schemes and in both languages. */
const VIEWS = [
  ["desktop", DESKTOP, "light", "en"],
  ["desktop", DESKTOP, "dark", "zh"],
  ["tablet", TABLET, "light", "zh"],
  ["tablet", TABLET, "dark", "en"],
];
const PAGES = {
  overview: "/console/",
  services: "/console/services",
  service: "/console/service?service=orders",
  unhealthy: "/console/service?service=ledger",
  search: "/console/services?namespace=*&query=ord",
  sick: "/console/services?namespace=*&unhealthy=true",
  history: "/console/history",
  instance: "/console/history?service=orders&ip=10.0.0.9&port=8080",
  address: "/console/history?ip=127.0.0.2",
  disabled: "/console/disabled",
  subscriber: "/console/services?query=mobile",
  change: "/console/service/change?service=orders&action=disable&instance=10.0.0.5:8080/DEFAULT&instance=10.0.0.6:8080/DEFAULT",
  configs: "/console/configs",
  config: "/console/config?dataId=orders.yaml",
  comparison: ({ revisions }) => `/console/config?dataId=orders.yaml&revision=${revisions[1]}&compare=${revisions[0]}`,
  new: "/console/config",
  clone: ({ configIds }) => `/console/configs/change?action=clone&ids=${configIds.join("&ids=")}`,
  remove: ({ configIds }) => `/console/configs/change?action=remove&ids=${configIds.join("&ids=")}`,
  metadata: "/console/service/change?service=orders&action=metadata&instance=10.0.0.5:8080/DEFAULT",
  settings: "/console/service/settings?service=ledger",
  cluster: "/console/cluster",
  origins: "/console/origins",
  problems: "/console/problems",
  namespaces: "/console/namespaces",
  users: "/console/users",
  account: "/console/account",
  audit: "/console/audit",
};

async function logIn(page, node) {
  await page.goto(`${node.url}/console/service?service=orders`);
  await inspect(page, join(pictures, "login.png"));
  await page.getByLabel("User name").fill("nacos");
  await page.getByLabel("Password").fill("wrong");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").waitFor();
  await page.getByLabel("Password").fill(PASSWORD);
  await page.getByRole("button", { name: "Log in" }).click();
  await page.getByRole("heading", { name: "orders" }).waitFor();
}

async function find(page, node) {
  await page.goto(`${node.url}/console/`);
  await page.getByRole("link", { name: "Services", exact: true }).click();
  await page.getByRole("link", { name: "Next" }).click();
  await page.getByRole("link", { name: "First page" }).waitFor();
  await page.getByRole("link", { name: `Services: ${(SERVICES + 3).toLocaleString("en")}` }).waitFor();
  await page.getByRole("searchbox", { name: "Name" }).fill("ord zone=a");
  await page.keyboard.press("Enter");
  await page.getByRole("link", { name: "orders" }).click();
  await page.getByRole("rowheader", { name: "10.0.0.9:8080" }).waitFor();
}

async function disappear(page, node) {
  const box = page.getByLabel("Select 10.0.0.8:8080");
  await box.check();
  await box.focus();
  await page.evaluate(() => (window.isSamePage = true));
  await node.deregister("orders", "10.0.0.9", 8080);
  await page.getByRole("rowheader", { name: "10.0.0.9:8080" }).waitFor({ state: "detached" });
  must(await page.evaluate(() => window.isSamePage), "the page was loaded again");
  must(await box.isChecked(), "the selection is gone");
  must(await box.evaluate((element) => element === document.activeElement), "the focus is gone");
  await node.register("orders", "10.0.0.10", 8080);
  await page.getByRole("rowheader", { name: "10.0.0.10:8080" }).waitFor();
}

async function explain(page) {
  const service = page.url();
  await page.getByRole("region", { name: "What happened" }).getByRole("link", { name: "10.0.0.9:8080" }).first().click();
  await page.getByRole("heading", { name: "10.0.0.9:8080" }).waitFor();
  await page.getByText("10.0.0.9:8080 of orders has been missing since").waitFor();
  await page.getByText("It was deregistered over HTTP by nacos from 127.0.0.1.").first().waitFor();
  await page.getByRole("link", { name: "All services at this address" }).click();
  await page.getByRole("heading", { name: "10.0.0.9" }).waitFor();
  await page.goto(service);
}

async function drain(page) {
  await page.getByLabel("Select 10.0.0.8:8080").check();
  await page.getByRole("button", { name: "Drain" }).click();
  await page.getByText("Available instances afterward").waitFor();
  await page.getByRole("button", { name: "Apply" }).click();
  await page.getByRole("status").filter({ hasText: "Done" }).waitFor({ timeout: 60_000 });
  await page.getByRole("link", { name: "Back" }).click();
  await page.getByRole("row", { name: "10.0.0.8:8080" }).getByText("Drained", { exact: true }).waitFor();
}

async function weigh(page) {
  for (const host of [5, 6]) await page.getByLabel(`Select 10.0.0.${host}:8080`).check();
  await page.getByRole("button", { name: "Change weight" }).click();
  await page.getByLabel("Weight 10.0.0.5:8080").fill("3");
  await page.getByRole("button", { name: "Apply" }).click();
  await page.getByRole("status").filter({ hasText: "Done" }).nth(1).waitFor();
  await page.getByRole("link", { name: "Back" }).click();
  await page.getByRole("row", { name: "10.0.0.5:8080" }).getByRole("cell", { name: "3", exact: true }).waitFor();
}

/** Takes pictures of some pages in one view, and looks for barriers. `data` says what the node has: `empty`, `full` or `dubbo`. */
async function look(browser, node, data, names, [size, viewport, colorScheme, locale], pages = PAGES) {
  const page = await openPage(browser, { colorScheme, viewport, locale });
  const view = `${data}-${size}-${colorScheme}-${locale}`;
  await logInAs(page, node, "nacos", PASSWORD);
  if (data === "full") await node.subscribe("orders");
  for (const name of names) {
    await step(`${name}, ${view}: no barriers`, async () => {
      const response = await page.goto(node.urlOf(pages[name]));
      must(response.ok(), `status ${response.status()}`);
      if (await page.locator(".editor").count()) await page.locator(".cm-editor").waitFor();
      if (await page.locator("#preview").count()) await page.locator(".plan").waitFor();
      await inspect(page, join(pictures, `${name}-${view}.png`));
    });
  }
  const widths = { desktop: 480, tablet: 320, phone: 200 };
  await sheet(await page.context().newPage(), names.map((name) => `${name}-${view}.png`), widths[size], `all-${view}.jpg`);
  await page.context().close();
}

/** Puts pictures beside each other in one small picture. */
async function sheet(page, names, width, target) {
  const source = (name) => `data:image/png;base64,${readFileSync(join(pictures, name), "base64")}`;
  const images = names.map((name) => `<figure><img src="${source(name)}" width="${width}"><figcaption>${name.split("-")[0]}</figcaption></figure>`);
  const style = "body { margin: 0; padding: 8px; background: #888; font: 13px sans-serif } figure { display: inline-block; margin: 4px }";
  await page.setViewportSize({ width: 2000, height: 800 });
  await page.setContent(`<style>${style}</style>${images.join("")}`);
  await page.screenshot({ path: join(pictures, target), fullPage: true, type: "jpeg", quality: 55 });
}

/** Finds and changes instances among many services, and then looks at all pages. */
async function useLargeNode(browser, node) {
  await step(`registers ${SERVICES} services`, () => node.fill(SERVICES));
  await step("compares the cost of the overview", () => compareOverviews(program, node));
  const page = await openPage(browser);
  await step("logs in, and gets the page of the link", () => logIn(page, node));
  await step("finds a service among all", () => find(page, node));
  await step("sees an instance disappear and another one appear", () => disappear(page, node));
  await step("learns why it disappeared", () => explain(page));
  await step("drains an instance", () => drain(page));
  await step("changes a weight", () => weigh(page));
  await step("changes the language", async () => {
    await page.getByRole("link", { name: "中文" }).click();
    await page.getByRole("link", { name: "服务", exact: true }).first().click();
    await page.getByRole("heading", { name: "服务" }).waitFor();
    await accessible(page);
  });
  await page.context().close();
  for (const view of [...VIEWS, ["phone", PHONE, "light", "en"]]) await look(browser, node, "full", Object.keys(PAGES), view);
}

/** Runs `part` with a new node. */
async function withNode(part, settings) {
  const node = await RosterNode.start(program, settings);
  await part(node).finally(() => node.stop());
}

/** Runs the editor's tasks in an ordinary Firefox, which Playwright drives over WebDriver BiDi. */
async function editInFirefox(node) {
  if (!firefoxPath) return console.log("skipped: the editor in Firefox needs Firefox");
  // Like Chromium, it may resolve no real name.
  const firefoxUserPrefs = { "network.dns.disabled": true, "network.dns.forceResolve": "127.0.0.1" };
  const other = await firefox.launch({ channel: "moz-firefox", executablePath: firefoxPath, firefoxUserPrefs });
  // It takes no pictures, because Playwright would add an inline style for them, which the policy blocks.
  const noPictures = undefined;
  await workBesideColleague(other, node, noPictures, EDITOR_TASKS).finally(() => other.close());
}

mkdirSync(pictures, { recursive: true });
// Chromium calls its maker even without background networking, so it may resolve no real name.
const args = ["--disable-quic", "--disable-background-networking", "--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"];
const browser = await chromium.launch({ executablePath, args });
const PARTS = {
  daily: () => withNode((node) => workDaily(browser, node, pictures)),
  incidents: () => withNode((node) => rehearse(browser, node, pictures)),
  dubbo: () => withNode((node) => runDubbo(browser, node, pictures, async (pages) => {
    for (const view of VIEWS.slice(0, 2)) await look(browser, node, "dubbo", Object.keys(PAGES), view, { ...PAGES, ...pages });
    for (const view of [VIEWS[2], ["phone", PHONE, "light", "en"]]) await look(browser, node, "dubbo", ["overview", "services", "service"], view, { ...PAGES, ...pages });
  })),
  maintenance: () => withNode((node) => maintainHost(browser, node, pictures)),
  "wrong-names": () => withNode((node) => typeWrongNames(browser, node, pictures)),
  cluster: () => watchCluster(browser, program, pictures),
  status: () => checkStatus(browser, program, pictures),
  "temporary-state": () => seeTemporaryState(browser, program, pictures),
  plans: () => previewChanges(browser, program, pictures),
  colleagues: () => withNode((node) => workBesideColleague(browser, node, pictures)),
  truth: async () => withNode((node) => workBesideColleague(browser, node, pictures, TRUTH_TASKS), ["--port", String(await freePort())]),
  "dead-ends": () => withNode((node) => workBesideColleague(browser, node, pictures, DEAD_END_TASKS)),
  firefox: () => withNode(editInFirefox),
  "every-form": () => tryEveryForm(browser, program),
  rotation: () => rotatePassword(browser, program, pictures),
  origins: () => migrate(browser, program, pictures),
  "sign-on": () => signOn(browser, program, pictures),
  proxy: () => useThroughProxy(browser, program, pictures).then(() => signOnThroughProxy(browser, program)),
  empty: () => withNode(async (node) => {
    for (const view of VIEWS) await look(browser, node, "empty", EMPTY_PAGES, view);
  }),
  full: () => withNode((node) => useLargeNode(browser, node)),
};
try {
  if (process.env.BASELINE) await compareSpeed(browser, process.env.BASELINE, program, SERVICES, PAGES);
  for (const name of process.env.BASELINE ? [] : (process.env.PARTS?.split(",") ?? Object.keys(PARTS))) {
    await PARTS[name]();
    await Promise.all(browser.contexts().map((context) => context.close()));
  }
  await step("the scripts have no errors, and the policy has blocked nothing", async () => must(scriptErrors.length === 0, scriptErrors.join("\n")));
} finally {
  await browser.close();
}
finish();
