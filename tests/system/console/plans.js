// The preview before a change. The browser uses one node of a cluster, and the clients use the others.

import { NacosClient } from "./client.js";
import { Session } from "./daily.js";
import { PASSWORD, RosterNode } from "./node.js";
import { logInAs, must, openPage, press, step } from "./steps.js";

const NAMES = Array.from({ length: 12 }, (_, number) => `shop-${number + 10}.yaml`);
const INTERFACE = "providers:org.apache.dubbo.samples.shop.CartService:1.0.0:";
const settings = (host, pool = 20) => `url: jdbc:mysql://${host}/shop\npool: ${pool}\n`;

async function cloneOverProduction(session, others) {
  const { page, node } = session;
  const prod = new Session(page, node, "nacos", "prod");
  for (const name of [...NAMES, "shop-new.yaml"]) await session.publish(name, settings("dev"));
  for (const name of NAMES) await prod.publish(name, settings("prod"));
  const clients = await Promise.all(["cart", "orders", "billing", "search"].map((app, number) => NacosClient.connect(others[number % 2], app)));
  for (let number = 0; number < 41; number++) await clients[Math.floor(number / 12)].listen("prod", NAMES[number % 12]);

  await session.open("configs");
  await page.getByLabel("Select all").check();
  await press(page, "Clone");
  await page.getByLabel("Target namespace").selectOption("prod");
  // The click comes before the preview can have arrived.
  await page.evaluate(() => ["[name=overwrite]", "[data-submit-all]"].forEach((selector) => document.querySelector(selector).click()));
  await page.getByText("Nothing was done yet").waitFor();
  await page.getByRole("alert").getByText("overwritten: 12. Listeners that get the new content at once: 41.").waitFor();
  must((await page.getByText("- url: jdbc:mysql://prod/shop").count()) === 12, "each config has its diff");
  await page.getByRole("textbox", { name: "Target name" }).first().press("Enter");
  await page.locator("[data-submit-all]:focus").waitFor();
  await session.picture("plan-clone");

  await prod.publish(NAMES[5], settings("hotfix"));
  await press(page, "Clone");
  await page.getByText("- url: jdbc:mysql://hotfix/shop").waitFor();
  must((await prod.content(NAMES[0])) === settings("prod"), "no part of an outdated plan is applied");
  await press(page, "Clone");
  await session.results("Done", 13);
  must((await prod.content(NAMES[5])) === settings("dev"), "it is cloned");

  await prod.publish(NAMES[1], settings("later"));
  await press(page, "Undo");
  await session.results("Undone", 12);
  await session.results("someone else has changed", 1);
  for (const [number, host] of [[0, "prod"], [1, "later"], [5, "hotfix"]]) must((await prod.content(NAMES[number])) === settings(host), `${host} is there`);
  must((await prod.get("/configs")).configs.length === 12, "the new copy is removed");
}

async function mergeEdits(session) {
  const { page, dialog } = session;
  await session.open("config", { dataId: NAMES[0] });
  await session.type(settings("dev", 50));
  await session.publish(NAMES[0], settings("colleague"));
  await session.review();
  await dialog.getByRole("alert").getByText("Both changes are merged").waitFor();
  await dialog.getByRole("group", { name: "Your change" }).getByText("+ pool: 50").waitFor();
  await session.picture("plan-merge");
  await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
  must((await session.content(NAMES[0])) === settings("colleague", 50), "both lines are there");
}

async function keepConflictingLine(session) {
  const { page, dialog } = session;
  await session.type(settings("colleague", 60));
  await session.publish(NAMES[0], settings("colleague", 70));
  await session.review();
  await page.keyboard.press("Enter");
  await dialog.locator("[name=overwrite]:focus:invalid").waitFor();
  await session.picture("plan-conflict");
  must((await session.content(NAMES[0])) === settings("colleague", 70), "their line stays");
  await dialog.getByLabel("Discard their change").check();
  await session.pressAndLoad("Publish mine anyway");
}

async function changeDuringGrayRelease(session) {
  const { page, dialog } = session;
  const name = NAMES[2];
  await session.publish(name, settings("dev", 40), { grayTag: "blue" });
  await session.open("configs");
  await page.getByRole("row", { name }).getByText("Gray release: tag_blue").waitFor();
  must((await page.getByText("Gray release:").count()) === 1, "the other configs have none");

  await session.open("config", { dataId: name });
  await session.type(settings("moved"));
  await session.review();
  await dialog.getByText("their clients do not get this change: tag_blue").waitFor();
  await session.pressAndLoad("Publish");

  await press(page, "Promote to all clients");
  await dialog.getByRole("alert").getByText("nacos has changed this configuration during the gray release").waitFor();
  await dialog.getByText("- url: jdbc:mysql://moved/shop").waitFor();
  await press(page, "Publish mine anyway");
  await dialog.locator("[name=forceConflicts]:focus:invalid").waitFor();
  await session.picture("plan-promote");
  must((await session.content(name)) === settings("moved"), "the change stays");
  await dialog.getByLabel("Discard their change").check();
  await session.pressAndLoad("Publish mine anyway");
  must((await session.content(name)) === settings("dev", 40), "it was promoted");
}

async function rollBackPipeline(session) {
  const { page, dialog } = session;
  const name = "pipeline.yaml";
  const apply = (pool) =>
    session.node.ask("POST", "/roster/v1/configs/apply", { namespace: session.namespace, publish: [{ dataId: name, content: settings("prod", pool) }] });
  await apply(20);
  await apply(0);

  await session.open("config", { dataId: name });
  await press(page, "Restore");
  await dialog.getByText("+ pool: 20").waitFor();
  await session.pressAndLoad("Publish");

  const rejection = await apply(0).then(() => "accepted", (error) => error.message);
  must(rejection.includes(`nacos has changed public:DEFAULT_GROUP:${name} outside of apply`), rejection);
  must((await session.content(name)) === settings("prod", 20), "the rollback stays");
}

async function revertApply(session) {
  const { page, dialog } = session;
  const apply = (names, host, changesetId) =>
    session.node.ask("POST", "/roster/v1/configs/apply", { namespace: session.namespace, changesetId, publish: names.map((dataId) => ({ dataId, content: settings(host) })) });
  await apply(["cart.yaml", "stock.yaml", "billing.yaml"], "staging");
  // A large apply consists of several requests.
  await apply(["cart.yaml", "billing.yaml"], "dev", 42);
  await apply(["stock.yaml", "debug.yaml"], "dev", 42);
  await session.publish("billing.yaml", settings("hotfix"));

  await session.open("config", { dataId: "cart.yaml" });
  await page.getByRole("row").filter({ hasText: "current" }).getByRole("button", { name: "Revert request" }).click();
  const change = (name) => dialog.locator("details").filter({ hasText: name });
  await change("billing.yaml").getByText("nacos has changed it since").waitFor();
  await change("stock.yaml").getByText("+ url: jdbc:mysql://staging/shop").waitFor();
  await change("debug.yaml").getByText("Will be removed").waitFor();
  await session.picture("plan-revert");
  await session.pressAndLoad("Revert");

  await page.getByRole("cell", { name: "reverted request" }).waitFor();
  for (const [name, host] of [["cart.yaml", "staging"], ["stock.yaml", "staging"], ["billing.yaml", "hotfix"]]) {
    must((await session.content(name)) === settings(host), `${name} is for ${host}`);
  }
  must(!(await session.get("/configs")).configs.some(({ dataId }) => dataId === "debug.yaml"), "the new config is removed");
  await session.picture("history-reverted");

  await session.open("config", { dataId: "debug.yaml" });
  await press(page, "Revert removal");
  await session.pressAndLoad("Revert");
  must((await session.content("debug.yaml")) === settings("dev"), "a revert can be reverted");
}

async function weighToZero(session, others) {
  const { page, node } = session;
  for (const ip of ["10.0.0.5", "10.0.0.6"]) await node.register(INTERFACE, ip, 20880);
  for (const other of others) await (await NacosClient.connect(other, "checkout")).subscribe(INTERFACE);
  await session.open("service", { service: INTERFACE });
  await page.getByLabel("Select all").check();
  await press(page, "Change weight");

  await page.getByLabel("Weight 10.0.0.5:20880").fill("0");
  await page.getByText("weight: 1 → 0").waitFor();
  must((await page.locator(".plan [role=alert]").count()) === 0, "one instance is left");
  await page.getByLabel("Weight 10.0.0.6:20880").fill("0");
  await page.getByRole("alert").getByText("will be available").waitFor();
  must((await page.locator(".plan dd").allInnerTexts()).join() === "2,0,2", "available before and after, and subscribers");
  await session.picture("plan-weight");

  const available = async () => (await session.get("/services/instances", { service: INTERFACE })).totals.readyCount;
  await press(page, "Apply");
  await session.results("Done", 2);
  must((await available()) === 0, "the plan was right");
  await press(page, "Undo");
  await session.results("Undone", 2);
  must((await available()) === 2, "both are back");
}

async function endProtection(session) {
  const { page, node, dialog } = session;
  await node.register("payments", "10.0.3.1", 8080, { healthy: false });
  await node.ask("POST", "/roster/v1/services/protection", { service: "payments", protectThreshold: 0.5 });
  await session.open("service/settings", { service: "payments" });
  await page.getByLabel("Share from 0 to 1").fill("");
  await page.keyboard.press("Enter");
  await dialog.getByRole("alert").getByText("will be available").waitFor();
  await session.picture("plan-setting");
  await press(page, "Cancel");
  must((await session.get("/services/instances", { service: "payments" })).protectThreshold === 0.5, "the threshold stays");
}

export async function previewChanges(browser, program, pictures) {
  const [node, ...others] = await RosterNode.startCluster(program);
  try {
    await node.ask("POST", "/roster/v1/namespaces", { id: "prod", name: "prod" });
    const session = new Session(await openPage(browser), node, "nacos", "public", pictures);
    await logInAs(session.page, node, "nacos", PASSWORD);
    await step("sees diffs and listeners before a clone replaces configs, and takes it back", () => cloneOverProduction(session, others));
    await step("Enter keeps a colleague's change of another line", () => mergeEdits(session));
    await step("Enter does not discard a colleague's change of the same line", () => keepConflictingLine(session));
    await step("sees a running gray release, whose promotion undoes no change unasked", () => changeDuringGrayRelease(session));
    await step("rolls a config back, and the next apply leaves it so", () => rollBackPipeline(session));
    await step("reverts a whole apply from the history, except for a later hotfix", () => revertApply(session));
    await step("is warned of weights that leave no instance", () => weighToZero(session, others));
    await step("is asked before a setting leaves no instance", () => endProtection(session));
  } finally {
    for (const one of [node, ...others]) one.stop();
  }
}
