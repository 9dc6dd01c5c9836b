// Ann works in the console, and Bob changes the same things through the API. `every-form.js` tries the same for each form, in less detail.

import { NacosClient } from "./client.js";
import { Session } from "./daily.js";
import { PASSWORD } from "./node.js";
import { confirmPreview, fillDialog, logInAs, must, openPage, press, step } from "./steps.js";

const WEEK = 7 * 86_400_000;
const settings = (host, pool) => `host: ${host}\npool: ${pool}\n`;

async function returnToDraft(session) {
  const { page, dialog, editor } = session;
  for (const pool of [1, 2]) await session.publish("draft.yaml", settings("old", pool));
  await session.open("config", { dataId: "draft.yaml" });
  await session.type(settings("old", 50));
  await page.getByLabel("Description").fill("by Ann");
  await session.publish("draft.yaml", settings("bob", 2));

  page.once("dialog", (question) => question.accept());
  await page.getByRole("link", { name: "Compare" }).first().click();
  await page.getByRole("region", { name: "Changes" }).waitFor();
  await page.goBack();
  await editor.getByText("50").waitFor();
  await session.review();
  await dialog.getByRole("alert").getByText("Both changes are merged").waitFor();
  await session.pressAndLoad("Publish");
  const { content, description } = await session.get("/configs/content", { dataId: "draft.yaml" });
  must(content === settings("bob", 50) && description === "by Ann", `${description}: ${content}`);
}

async function describeTogether(session) {
  const { page, dialog } = session;
  await session.publish("described.yaml", "a: 1");
  await session.open("config", { dataId: "described.yaml" });
  await page.getByLabel("Description").fill("by Ann");
  await session.publish("described.yaml", "a: 1", { description: "by Bob" });
  await session.review();
  await dialog.getByRole("alert").getByText("cannot be merged").waitFor();
  await dialog.getByText("description: by Bob → by Ann").waitFor();
  await dialog.getByLabel("Discard their change").check();
  await session.pressAndLoad("Publish mine anyway");
}

async function promoteAfterDescription(session) {
  const dataId = "promoted.yaml";
  await session.publish(dataId, "a: 1", { description: "first" });
  await session.publish(dataId, "a: 2", { grayTag: "blue" });
  await session.open("config", { dataId });
  await session.publish(dataId, "a: 1", { description: "by Bob" });
  await press(session.page, "Promote to all clients");
  await session.dialog.waitFor();
  await session.pressAndLoad("Publish");
  const { content, description } = await session.get("/configs/content", { dataId });
  must(content === "a: 2" && description === "by Bob", `${description}: ${content}`);
}

async function widenGrayRelease(session) {
  const { page, dialog, editor } = session;
  const dataId = "gray.yaml";
  await session.publish(dataId, settings("normal", 1));
  await session.publish(dataId, settings("gray", 1), { grayIps: ["10.0.0.1"] });
  await session.open("config", { dataId });
  await page.getByRole("link", { name: "Edit beta" }).click();
  await editor.getByText("gray").waitFor();
  await session.type(settings("gray", 2));
  await page.getByLabel("IP addresses, comma-separated").fill("10.0.0.1， 10.0.0.2");
  await session.picture("gray-editor");
  await session.publish(dataId, settings("bob", 1), { grayIps: ["10.0.0.1"] });
  await session.review();
  await dialog.getByRole("group", { name: "Their change" }).getByText("- host: gray").waitFor();
  await session.pressAndLoad("Publish");

  const { content, grayIps } = await session.get("/configs/content", { dataId, gray: "beta" });
  must(content === settings("bob", 2) && grayIps.join() === "10.0.0.1,10.0.0.2", `${grayIps}: ${content}`);
  must((await session.content(dataId)) === settings("normal", 1), "the other clients keep their content");
}

async function returnToSelection(session) {
  const { page } = session;
  for (const name of ["a", "b", "c", "d"]) await session.publish(`ticked-${name}`, name);
  await session.open("configs", { name: "ticked" });
  for (const name of ["a", "b"]) await page.getByLabel(`Select ticked-${name}`).check();
  await press(page, "Remove");
  await page.getByText("Will be removed").first().waitFor();
  await press(page, "Remove");
  await session.results("Done", 2);
  await page.goBack();
  await page.getByLabel("Select ticked-a").waitFor({ state: "detached" });
  must((await page.locator("main input:checked").count()) === 0, "other configs are selected");
}

async function undoAfterColleague(session) {
  const { page, node } = session;
  const override = (ip, more) => node.ask("POST", "/roster/v1/instances/override", { service: "cart", ip, port: 80, ...more });
  for (const host of [1, 2, 3]) await node.register("cart", `10.0.0.${host}`, 80);
  await session.open("service", { service: "cart" });
  for (const host of [1, 2]) await page.getByLabel(`Select 10.0.0.${host}:80`).check();
  await press(page, "Change weight");
  // Her own first change is no surprise at the second one.
  for (const weight of ["2", "3"]) {
    for (const host of [1, 2]) await page.getByLabel(`Weight 10.0.0.${host}:80`).fill(weight);
    await page.getByText(`→ ${weight}`).nth(1).waitFor();
    must((await page.locator(".plan [role=alert]").count()) === 0, "her own change is reported as someone else's");
    await press(page, "Apply");
    await page.locator("#preview").waitFor({ state: "hidden" });
  }

  await override("10.0.0.1", { weight: 0 });
  await override("10.0.0.2", { enabled: false });
  await press(page, "Undo");
  await session.results("Not undone, because someone else", 1);
  await session.results("Undone", 1);
  const weights = (await session.get("/services/instances", { service: "cart" })).instances.sort((a, b) => a.ip.localeCompare(b.ip)).map(({ weight }) => weight);
  must(weights.join() === "0,2,1", `the weights: ${weights}`);
}

async function enableDrained(session) {
  const { page, node } = session;
  for (const host of [1, 2]) await node.register("mail", `10.0.1.${host}`, 80);
  await node.ask("POST", "/roster/v1/instances/drain", { service: "mail", ip: "10.0.1.1", port: 80, graceMillis: 0 });
  await session.open("service/change", { service: "mail", action: "enable", instance: "10.0.1.1:80/DEFAULT" });
  await page.getByText("enabled: false → true").waitFor();
  must((await page.locator(".plan[data-needs-review]").count()) === 0, "the page has shown the drain");
}

async function addMember(session) {
  const { page, node } = session;
  const access = async () => (await node.get("/access/accounts")).permissions.map(({ action }) => action).join();
  const grant = async (member, action) => {
    await press(page, "Give a team access to a namespace");
    if (action) await session.dialog.getByLabel("Access").selectOption(action);
    await fillDialog(page, { "Team (a role)": "shop", Namespace: "public", Member: member, "Password, if the member is new": PASSWORD }, "Allow");
  };
  await node.ask("POST", "/roster/v1/access/grant", { role: "shop", namespace: "public", action: "rw", user: "bob", password: PASSWORD });
  await session.open("users");
  await grant("eve");
  await page.getByRole("rowheader", { name: "eve" }).waitFor();
  must((await access()) === "rw", "the team has lost its write access");

  await grant("tom", "r");
  await confirmPreview(page, "shop public:*:* rw Will be removed", "Cancel");
  must((await access()) === "rw", "the team has lost its write access");
}

async function extendRotation(session) {
  const { page, node, dialog } = session;
  await node.ask("POST", "/roster/v1/access/password", { user: "bob", password: "another password", keepOldMillis: WEEK });
  await session.open("users");
  await press(page, "Extend: bob");
  await press(page, "Save");
  await dialog.locator("select:focus:invalid").waitFor();
  await dialog.getByLabel("The old password expires").selectOption({ label: "in 1 hour" });
  await press(page, "Save");
  await confirmPreview(page, "This shortens", "Cancel");
  const [{ expiresAt }] = (await node.get("/access/rotations")).rotations;
  must(expiresAt > Date.now() + WEEK / 2, "the rotation is shorter");
}

async function chooseNamespace(session) {
  const { page, node, dialog } = session;
  const namespace = dialog.getByLabel("Namespace");
  await node.ask("POST", "/roster/v1/namespaces", { id: "dev", name: "Development" });
  await session.open("services", { namespace: "*", query: "ledger" });
  await press(page, "Register a persistent instance");
  await fillDialog(page, { Service: " ledger", "IP address or host": "127.0.0.7 ", Port: "5432" }, "Register");
  await dialog.locator("select:focus:invalid").waitFor();
  await namespace.selectOption({ label: "Development" });
  await press(page, "Register");
  await dialog.waitFor({ state: "detached" });
  must((await node.get("/services/instances", { namespace: "dev", service: "ledger" })).instances.length === 1, "it is in the chosen namespace");

  // `dev` comes first in the alphabet.
  await node.register("cart", "127.0.0.7", 80);
  await page.goto(`${node.url}/console/history?ip=127.0.0.7`);
  await press(page, "Drain host");
  must((await namespace.inputValue()) === "public", "it is not the namespace of the page");
}

async function watchConfig(session) {
  const { page, node, editor } = session;
  await session.open("configs", { name: "watched" });
  await session.publish("watched.yaml", settings("old", 1));
  await page.getByRole("link", { name: "watched.yaml" }).click();
  await session.type(settings("old", 2));
  const outdated = page.getByText("has changed since you opened it");

  await (await NacosClient.connect(node, "watcher")).listen("public", "watched.yaml");
  await page.getByRole("region", { name: "Listeners" }).getByText("watcher").waitFor();
  must(!(await outdated.isVisible()), "nothing has changed yet");
  await session.publish("watched.yaml", settings("bob", 1));
  await outdated.waitFor();
  await page.keyboard.type("more: 3");
  await session.picture("config-outdated");

  await Promise.all([page.waitForResponse((response) => response.url().includes("/console/login")), page.context().clearCookies()]);
  await page.locator("#stale").getByText("Your session has expired").waitFor();
  must((await editor.innerText()).replace(/\s+/g, " ") === "host: old pool: 2 more: 3", "the draft or its focus is gone");
}

async function revertBelowFragment(session) {
  const { page, node, editor } = session;
  for (const host of ["first", "second"]) await session.publish("reverted.yaml", settings(host, 1));
  await page.goto(`${node.url}/console/config?dataId=reverted.yaml#versions`);
  await page.getByRole("button", { name: "Revert request" }).first().click();
  await session.dialog.waitFor();
  await session.pressAndLoad("Revert");
  await editor.getByText("first").waitFor();
}

async function renameNamespace(session) {
  const { page, node } = session;
  await node.ask("POST", "/roster/v1/namespaces", { id: "qa", name: "Tests" });
  await session.open("namespaces");
  await press(page, "Rename Tests");
  await node.ask("POST", "/roster/v1/namespaces/update", { id: "qa", description: "by Bob" });
  await fillDialog(page, { Name: "Quality" }, "Save");
  await page.getByRole("row", { name: "Quality" }).getByText("by Bob").waitFor();
}

/** These depend on how a browser restores forms and edits text, so they also run in Firefox. */
export const EDITOR_TASKS = {
  "Back returns to a draft, which keeps a colleague's change": returnToDraft,
  "Back selects no other configs": returnToSelection,
  "two changes of a description conflict": describeTogether,
  "edits and widens a running gray release": widenGrayRelease,
  "sees new configs, listeners and versions, and keeps her draft": watchConfig,
  "sees the result of a revert on a page with a fragment": revertBelowFragment,
};
const TASKS = {
  ...EDITOR_TASKS,
  "a promotion keeps a colleague's description": promoteAfterDescription,
  "Undo leaves a colleague's later weight": undoAfterColleague,
  "enables a drained instance without a warning": enableDrained,
  "adds a member to a team, which keeps its access": addMember,
  "does not shorten a rotation by accident": extendRotation,
  "sees the namespace of a registration and of a drain": chooseNamespace,
  "renames a namespace, and keeps a colleague's description": renameNamespace,
};

export async function workBesideColleague(browser, node, pictures, tasks = TASKS) {
  await node.token();
  for (const [task, perform] of Object.entries(tasks)) {
    const session = new Session(await openPage(browser), node, "nacos", "public", pictures);
    await logInAs(session.page, node, "nacos", PASSWORD);
    await step(task, () => perform(session));
    await session.page.context().close();
  }
}
