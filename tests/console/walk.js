// The steps of somebody who uses the console. Each step prints whether it worked.

import { mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { chromium } from "playwright-core";
import { compareOverviews, rehearse } from "./incidents.js";
import { PASSWORD, RosterNode } from "./node.js";
import { migrate } from "./origins.js";
import { barriers, DESKTOP, finish, inspect, must, PHONE, step } from "./steps.js";

const [program, executablePath, pictures] = process.argv.slice(2);
const PAGES = {
  overview: "/console/",
  services: "/console/services",
  service: "/console/service?service=orders",
  unhealthy: "/console/service?service=ledger",
  search: "/console/services?namespace=*&text=ord",
  sick: "/console/services?namespace=*&unhealthy=true",
  history: "/console/history",
  instance: "/console/history?service=orders&ip=10.0.0.9&port=8080",
  address: "/console/history?ip=127.0.0.2",
  subscriber: "/console/services?text=mobile",
  change: "/console/service/change?service=orders&action=disable&instance=10.0.0.5:8080/DEFAULT&instance=10.0.0.6:8080/DEFAULT",
  configs: "/console/configs",
  config: "/console/config?dataId=orders.yaml",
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
  must((await barriers(page)).length === 0, (await barriers(page)).join("\n"));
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
  await page.getByText("100,0").first().waitFor(); // the number of services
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
  await page.getByText("10.0.0.9:8080 of orders is missing since").waitFor();
  await page.getByText("It was deregistered over HTTP by nacos from 127.0.0.1.").first().waitFor();
  await page.getByRole("link", { name: "All services at this address" }).click();
  await page.getByRole("heading", { name: "10.0.0.9" }).waitFor();
  await page.goto(service);
}

async function drain(page) {
  await page.getByLabel("Select 10.0.0.8:8080").check();
  await page.getByRole("button", { name: "Drain" }).click();
  await page.getByText("Instances ready for calls afterwards").waitFor();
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

async function restore(page, node) {
  await page.goto(`${node.url}/console/configs`);
  await page.getByRole("link", { name: "New configuration" }).click();
  await page.getByRole("textbox", { name: "Name" }).fill("orders.yaml");
  await page.getByLabel("Format").selectOption("yaml");
  await page.getByRole("textbox", { name: "Content" }).fill("port: 8080\ntimeout: 5s\nretries: 2\n");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("heading", { name: "orders.yaml" }).waitFor();
  await page.getByRole("textbox", { name: "Content" }).fill("port: 8080\ntimeout: 50s\nretries: 2\n");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("link", { name: "Compare" }).click();
  await page.getByText("+ timeout: 50s").waitFor();
  await page.getByRole("button", { name: "Restore" }).click();
  await page.waitForURL((url) => !url.searchParams.has("revision"));
  must((await page.getByRole("textbox", { name: "Content" }).inputValue()).includes("timeout: 5s"), "the old text is back");
  await editConfig(page);
}

/** A mistake, a change by somebody else meanwhile, and a gray release. */
async function editConfig(page) {
  const content = page.getByRole("textbox", { name: "Content", exact: true });
  const press = (name) => page.getByRole("button", { name, exact: true }).click();
  await content.fill("port: 8080\ntimeout: a: b\n");
  await press("Save");
  await page.getByText("line 2, column 11").waitFor();
  await page.evaluate(() => fetch("/nacos/v1/cs/configs?dataId=orders.yaml&type=yaml&content=port:+9090", { method: "POST" }));
  await content.fill("port: 7070\n");
  await page.locator("#config").getByLabel("Reason for the change").fill("A free port");
  await press("Save");
  await page.getByText("- port: 9090").waitFor();
  await press("Save");
  await page.getByRole("cell", { name: "A free port" }).waitFor();
  for (const [by, clients, end] of [["tag", "blue", "Stop"], ["betaIps", "10.0.0.7", "Promote to all clients"]]) {
    await page.getByText("Start a gray release").click();
    await page.getByLabel("Choose clients by").selectOption(by);
    await page.getByLabel("Addresses or tag").fill(clients);
    await page.getByLabel("Content for these clients").fill(`port: ${clients}\n`);
    await press("Start");
    const release = page.getByRole("heading", { name: clients });
    await release.waitFor();
    await press(end);
    await release.waitFor({ state: "detached" });
    await page.waitForLoadState();
    must((await content.inputValue()).includes(clients) === (end !== "Stop"), `${end} has its effect`);
  }
  await press("Compare");
  await page.getByRole("heading", { name: "Changes" }).waitFor();
  PAGES.comparison = await page.getByRole("link", { name: "Compare" }).first().getAttribute("href");
}

/** How long the first page takes to appear in a browser that has never seen it, in milliseconds. */
async function firstPaints(browser, context, node) {
  const times = [];
  for (let round = 0; round < 5; round++) {
    const fresh = await browser.newContext({ storageState: await context.storageState(), viewport: DESKTOP });
    const page = await fresh.newPage();
    await page.goto(`${node.url}/console/`);
    const first = () => new Promise((resolve) => {
      const seen = (list) => resolve(list.getEntries()[0].startTime);
      new PerformanceObserver(seen).observe({ type: "paint", buffered: true });
    });
    times.push(Math.round(await page.evaluate(first)));
    await fresh.close();
  }
  return times;
}

/** Takes pictures of all pages, and looks for barriers. */
async function look(browser, state, node, colorScheme, [size, viewport]) {
  const context = await browser.newContext({ storageState: state, colorScheme, viewport, deviceScaleFactor: 1 });
  const page = await context.newPage();
  await node.subscribe("orders");
  for (const [name, path] of Object.entries(PAGES)) {
    await step(`${name}, ${colorScheme}, ${size}: no barriers`, async () => {
      const response = await page.goto(node.url + path);
      must(response.ok(), `status ${response.status()}`);
      await inspect(page, join(pictures, `${name}-${colorScheme}-${size}.png`));
    });
  }
  const widths = { desktop: 480, phone: 200 };
  await sheet(await context.newPage(), Object.keys(PAGES).map((name) => `${name}-${colorScheme}-${size}.png`), widths[size], `all-${colorScheme}-${size}.jpg`);
  await context.close();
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

async function main() {
  mkdirSync(pictures, { recursive: true });
  const [node, small] = [await RosterNode.start(program), await RosterNode.start(program)];
  // Chromium calls its maker even without background networking, so it may resolve no name.
  const args = ["--disable-quic", "--disable-background-networking", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"];
  const browser = await chromium.launch({ executablePath, args });
  try {
    await rehearse(browser, small, pictures);
    await migrate(browser, program, pictures);
    await Promise.all(browser.contexts().map((context) => context.close()));
    await step("registers 100,000 services", () => node.fill());
    await step("compares the cost of the overview", () => compareOverviews(program, node));
    const context = await browser.newContext({ locale: "en-GB", viewport: DESKTOP });
    const page = await context.newPage();
    page.setDefaultTimeout(10_000);
    page.on("dialog", (dialog) => dialog.accept());
    const errors = [];
    page.on("pageerror", (error) => errors.push(error.message));
    page.on("console", (message) => /Content Security Policy/.test(message.text()) && errors.push(message.text()));
    await step("logs in, and gets the page of the link", () => logIn(page, node));
    console.log(`first paint: ${(await firstPaints(browser, context, node)).join(", ")} ms`);
    await step("finds a service among 100,000", () => find(page, node));
    await step("sees an instance disappear and another one appear", () => disappear(page, node));
    await step("learns why it disappeared", () => explain(page));
    await step("drains an instance", () => drain(page));
    await step("changes a weight", () => weigh(page));
    await step("restores a config", () => restore(page, node));
    await step("the script has no errors", async () => must(errors.length === 0, errors.join("\n")));
    await step("changes the language", async () => {
      await page.getByRole("link", { name: "中文" }).click();
      await page.getByRole("link", { name: "服务", exact: true }).click();
      await page.getByRole("heading", { name: "服务" }).waitFor();
      await page.screenshot({ path: join(pictures, "services-chinese.png") });
      await page.getByRole("link", { name: "English" }).click();
    });
    const state = await context.storageState();
    for (const scheme of ["light", "dark"]) {
      for (const size of Object.entries({ desktop: DESKTOP, phone: PHONE })) await look(browser, state, node, scheme, size);
    }
  } finally {
    await browser.close();
    node.stop();
    small.stop();
  }
  finish();
}

await main();
