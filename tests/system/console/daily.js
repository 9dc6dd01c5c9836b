// Daily work on configs, instances, services and users: by the admin, and by a user of one namespace. Whatever people can name or
// write has markup in it, which must never become a part of a page.

import { join } from "node:path";
import { NacosClient } from "./client.js";
import { PASSWORD } from "./node.js";
import { accessible, confirmPreview, fillDialog, inspect, logInAs, must, openPage, press, step } from "./steps.js";

const MARKUP = `<i id="injected">'"&amp;</i>`;
const lines = (...all) => `${all.join("\n")}\n`;
const FIRST = lines("server:", "  port: 8080", `note: ${MARKUP}`, ...[1, 2, 3, 4, 5, 6, 7, 8].map((number) => `key${number}: ${number}`), "client:", "  timeout: 5s");

/** One person at work in one namespace. */
export class Session {
  constructor(page, node, user, namespace, pictures) {
    Object.assign(this, { page, node, user, namespace, pictures });
    this.dialog = page.locator("dialog[open]").last();
    this.editor = page.locator(".cm-content");
  }

  open(path, query = {}) {
    return this.page.goto(`${this.node.url}/console/${path}?${new URLSearchParams({ namespace: this.namespace, ...query })}`);
  }

  get(path, query) {
    return this.node.get(path, { namespace: this.namespace, ...query });
  }

  /** Somebody else publishes a config. */
  publish(dataId, content, more = {}) {
    return this.node.ask("POST", "/roster/v1/configs/content", { namespace: this.namespace, dataId, content, ...more });
  }

  async content(dataId) {
    return (await this.get("/configs/content", { dataId })).content;
  }

  /** Replaces the text in the editor. */
  async type(text) {
    await this.editor.click();
    await this.page.keyboard.press("Control+a");
    // Typing over highlighted text works too, but Chromium then tries to copy its color, and reports that the policy forbids it.
    await this.page.keyboard.press("Backspace");
    await this.page.keyboard.insertText(text);
  }

  async review() {
    await press(this.page, "Review and publish");
    await this.dialog.waitFor();
  }

  /** Presses a button that ends with a new page. */
  async pressAndLoad(name) {
    await Promise.all([this.page.waitForEvent("load"), press(this.page, name)]);
  }

  /** Waits until so many rows of a confirmation page have this result. */
  results(text, count) {
    return this.page.getByRole("status").filter({ hasText: new RegExp(`^${text}`) }).nth(count - 1).waitFor();
  }

  async picture(name) {
    await this.check();
    if (!this.pictures) return accessible(this.page);
    await inspect(this.page, join(this.pictures, `${name}-${this.namespace}.png`));
  }

  async check() {
    must((await this.page.locator("#injected").count()) === 0, `${this.page.url()} contains the markup of a user`);
  }

  async audited(operation) {
    const { changes } = await this.node.get("/access/audit", { operation, user: this.user });
    must(changes.some(({ status }) => status === 200), `the audit log lacks ${operation} by ${this.user}`);
  }
}

async function createConfig(session) {
  const { page, dialog, editor } = session;
  await session.open("configs");
  await page.getByRole("link", { name: "New configuration" }).click();
  await page.getByRole("textbox", { name: "Name", exact: true }).fill("orders.yaml");
  await page.getByLabel("Description").fill(MARKUP);
  await session.type(lines("port: 8080", "timeout: a: b"));
  await page.getByRole("status").getByText("The syntax is invalid at line 2").waitFor();
  must((await page.locator(".cm-line", { has: page.locator(".cm-lintRange-error") }).innerText()).startsWith("timeout"), "line 2 is marked");
  await page.locator(".cm-lineNumbers").getByText("2", { exact: true }).waitFor();
  const color = (locator) => locator.evaluate((element) => getComputedStyle(element).color);
  must((await color(editor.getByText("port", { exact: true }))) !== (await color(editor)), "keys are highlighted");
  await session.picture("syntax");
  await session.review();
  await dialog.getByLabel("Accept invalid syntax").waitFor();
  await press(page, "Cancel");

  await session.type(FIRST);
  await page.locator(".cm-lintRange-error").waitFor({ state: "detached" });
  await press(page, "Find");
  await page.keyboard.type("key");
  await page.locator(".cm-searchMatch").nth(7).waitFor();
  await accessible(page);
  await session.review();
  await session.pressAndLoad("Publish");
  await page.getByRole("heading", { name: "orders.yaml" }).waitFor();
  must((await session.content("orders.yaml")) === FIRST, "the content is stored as it was typed");
  must((await page.getByLabel("Description").inputValue()) === MARKUP, "the description is kept");
  await session.audited("publishConfig");
}

async function publishChange(session) {
  const { page, dialog } = session;
  for (const app of ["orders", MARKUP]) await (await NacosClient.connect(session.node, app)).listen(session.namespace, "orders.yaml");
  await session.type(FIRST.replace("8080", "9090").replace("5s", "50s"));
  await session.review();
  await dialog.getByText("Listeners that get this content at once: 2").waitFor();
  must((await dialog.locator(".hunk").allInnerTexts()).join() === "@@ -1,5 +1,5 @@,@@ -10,4 +10,4 @@", "two hunks with their separators");
  const cells = await dialog.getByRole("row", { name: "timeout: 50s" }).getByRole("cell").allTextContents();
  must(cells.join("|") === "|13|+   timeout: 50s", `the line has its number: ${cells}`);
  await dialog.getByLabel("Reason for the change").fill(MARKUP);
  await session.picture("review");
  await session.pressAndLoad("Publish");
  await page.getByRole("region", { name: "Versions" }).getByRole("cell", { name: MARKUP, exact: true }).waitFor();
}

async function resolveConflict(session) {
  const { page, dialog } = session;
  await session.type(lines("port: 7070"));
  await session.publish("orders.yaml", lines("port: 1111", `theirs: ${MARKUP}`), { description: "theirs" });
  await session.review();
  await dialog.getByRole("alert").getByText("nacos has changed this configuration").waitFor();
  await dialog.getByRole("group", { name: "Their change" }).getByText("+ port: 1111").waitFor();
  await dialog.getByRole("group", { name: "Your change" }).getByText("+ port: 7070").waitFor();
  await session.picture("conflict");
  // It changes once more while the dialog is open.
  await session.publish("orders.yaml", lines("port: 2222"));
  await session.dialog.getByLabel("Discard their change").check();
  await press(page, "Publish mine anyway");
  await dialog.getByRole("group", { name: "Your change" }).getByText("- port: 2222").waitFor();
  must((await session.content("orders.yaml")) === lines("port: 2222"), "nothing is replaced unseen");
  await session.dialog.getByLabel("Discard their change").check();
  await session.pressAndLoad("Publish mine anyway");
  const [mine, theirs] = (await session.get("/configs/versions", { dataId: "orders.yaml" })).versions;
  must((await session.content("orders.yaml")) === lines("port: 7070") && mine.description === "theirs", "my content, and their description");
  must((await session.get("/configs/content", { dataId: "orders.yaml", revision: theirs.revision })).content === lines("port: 2222"), "theirs is kept");
}

async function keepDraft(session) {
  const { page, editor } = session;
  await session.type("a draft");
  const asked = page.waitForEvent("dialog").then((question) => question.dismiss().then(() => question.type()));
  await page.getByRole("link", { name: "Cluster", exact: true }).click({ noWaitAfter: true });
  must((await asked) === "beforeunload" && (await editor.innerText()) === "a draft", "the draft stays");
  page.once("dialog", (question) => question.accept());
  await session.open("config", { dataId: "orders.yaml" });
}

async function restoreVersion(session) {
  const { page, dialog } = session;
  await page.getByRole("button", { name: "Restore" }).last().click();
  await dialog.getByText("- port: 7070").waitFor();
  await dialog.getByText("Listeners that get this content at once: 2").waitFor();
  await session.pressAndLoad("Publish");
  must((await session.content("orders.yaml")) === FIRST, "the first content is back");
  await session.audited("restoreConfig");
  await page.getByRole("link", { name: "Compare" }).first().click();
  await page.getByRole("region", { name: "Changes" }).getByText(`+ note: ${MARKUP}`).waitFor();
  await session.check();
}

async function releaseGray(session) {
  const { page, dialog } = session;
  for (const [by, clients, reached] of [["grayTag", "blue", 0], ["grayLabels", "ClientIp=127.0.0.1", 2], ["grayIps", "127.0.0.1", 2]]) {
    await session.open("config", { dataId: "orders.yaml" });
    await session.type(lines(`port: ${clients}`));
    await page.getByLabel("Publish to").selectOption(by);
    await page.getByLabel("env=canary, comma-separated IP addresses, or the tag").fill(clients);
    await session.review();
    await dialog.getByText(`at once: ${reached}`).waitFor();
    await session.pressAndLoad("Publish");
    must((await session.content("orders.yaml")) === FIRST, "other clients keep their content");
    await press(page, by !== "grayIps" ? "Stop" : "Promote to all clients");
    await dialog.waitFor();
    await session.pressAndLoad(by !== "grayIps" ? "Confirm" : "Publish");
    must((await page.getByRole("region", { name: "Gray releases" }).count()) === 0, "the gray release has ended");
  }
  must((await session.content("orders.yaml")) === lines("port: 127.0.0.1"), "it was promoted");
}

async function resolveGrayConflicts(session) {
  const { page, dialog } = session;
  await session.open("config", { dataId: "orders.yaml" });
  await session.type(lines("mine: 1"));
  await page.getByLabel("Publish to").selectOption("grayTag");
  await page.getByLabel("env=canary, comma-separated IP addresses, or the tag").fill("x");
  await session.review();
  await session.publish("orders.yaml", lines("theirs: 1"), { grayTag: "x" });
  await press(page, "Publish");
  await dialog.getByRole("alert").getByText("nacos has started a gray release").waitFor();
  await dialog.getByText("- theirs: 1").waitFor();
  await session.pressAndLoad("Publish mine anyway");
  await press(page, "Promote to all clients");
  await dialog.waitFor();
  await session.publish("orders.yaml", lines("hotfix: 1"));
  await press(page, "Publish");
  await dialog.getByText("- hotfix: 1").waitFor();
  await dialog.getByLabel("Discard their change").check();
  await session.pressAndLoad("Publish mine anyway");
  must((await session.content("orders.yaml")) === lines("mine: 1"), "it was promoted after the second review");
}

async function recreateRemoved(session) {
  await session.publish("orders.yaml", lines("a: 1"), { description: "kept", app: "shop" });
  await session.open("config", { dataId: "orders.yaml" });
  await session.type(lines("a: 2"));
  await session.node.ask("DELETE", `/roster/v1/configs/content?namespace=${session.namespace}&dataId=orders.yaml`);
  await session.review();
  await session.dialog.getByLabel("Discard their change").check();
  await session.pressAndLoad("Publish mine anyway");
  const { description, app } = await session.get("/configs/content", { dataId: "orders.yaml" });
  must(description === "kept" && app === "shop", "the attributes in the form are stored");
}

async function keepLineEndings(session) {
  await session.publish("windows.properties", "a=1\r\nb=2\n");
  await session.open("config", { dataId: "windows.properties" });
  await session.page.getByText("This content has mixed line endings").waitFor();
  await session.publish("windows.properties", "a=1\r\nb=2\r\n");
  await session.open("config", { dataId: "windows.properties" });
  await session.type(lines("a=1", "b=3"));
  await session.review();
  await session.pressAndLoad("Publish");
  must((await session.content("windows.properties")) === "a=1\r\nb=3\r\n", "CRLF stays");
}

async function changeSeveralConfigs(session) {
  const { page, dialog } = session;
  const selectAll = async () => {
    await session.open("configs", { group: "DEFAULT_GROUP" });
    await page.getByLabel("Select all").check();
  };
  const names = async () => (await session.get("/configs")).configs.map(({ group, dataId }) => `${group}/${dataId}`).join();
  await selectAll();
  const [download] = await Promise.all([page.waitForEvent("download"), press(page, "Export")]);
  const zip = await download.path();

  await press(page, "Clone");
  await page.getByLabel("Target name orders.yaml").waitFor();
  const targets = await page.getByLabel("Target namespace").locator("option").count();
  must(targets === (session.user === "nacos" ? 2 : 1), `${targets} namespaces are offered`);
  await press(page, "Clone");
  await session.results("the config .* already exists", 2);
  await page.getByLabel("Target group").fill("COPY");
  await press(page, "Clone");
  await session.results("Done", 2);
  const all = await names();
  must(all === "COPY/orders.yaml,COPY/windows.properties,DEFAULT_GROUP/orders.yaml,DEFAULT_GROUP/windows.properties", all);

  await selectAll();
  await press(page, "Remove");
  await page.getByRole("alert").getByText("Clients that still listen: 2. A Spring application keeps").waitFor();
  await session.picture("removal");
  await press(page, "Remove");
  await session.results("Done", 2);
  must(!(await names()).includes("DEFAULT_GROUP"), "they are removed");
  await session.audited("removeConfig");
  await press(page, "Undo");
  await session.results("Undone", 2);
  must((await names()) === all, "they are back");

  await session.node.ask("DELETE", `/roster/v1/configs/content?namespace=${session.namespace}&dataId=windows.properties`);
  await session.publish("orders.yaml", "changed: true");
  await session.open("configs");
  await press(page, "Import");
  await dialog.locator("[type=file]").setInputFiles({ name: "a.zip", mimeType: "application/zip", buffer: Buffer.from(MARKUP) });
  await press(page, "Preview");
  await dialog.locator("output.bad").waitFor();
  await dialog.locator("[type=file]").setInputFiles(zip);
  await press(page, "Preview");
  await dialog.getByText("windows.properties New").waitFor();
  await dialog.getByText("orders.yaml Exists, and is skipped").waitFor();
  await session.picture("import");
  must((await names()) !== all, "a preview changes nothing");
  await session.pressAndLoad("Import");
  must((await names()) === all && (await session.content("orders.yaml")) === "changed: true", "only the missing config is imported");
  await page.getByText("Imported configurations: 1").waitFor();
  await press(page, "Revert the import");
  await dialog.getByText("Will be removed").waitFor();
  await session.pressAndLoad("Revert");
  must((await names()) !== all && (await page.getByText("Imported configurations").count()) === 0, "the import is reverted");
}

async function registerInstance(session) {
  const { page, dialog } = session;
  await session.open("services");
  await press(page, "Register a persistent instance");
  await press(page, "Add an entry");
  await page.keyboard.type("owner");
  await dialog.getByLabel("Value").fill(MARKUP);
  await session.picture("register");
  await fillDialog(page, { Service: "ledger", "IP address or host": "127.0.0.2", Port: "5432" }, "Register");
  await page.getByRole("link", { name: "ledger" }).click();
  await page.getByRole("row", { name: "127.0.0.2:5432" }).getByText(`owner=${MARKUP}`).waitFor();
  await session.audited("registerInstance");
}

async function editMetadata(session) {
  const { page } = session;
  const metadata = async () => JSON.stringify((await session.get("/services/instances", { service: "ledger" })).instances[0].metadata);
  const before = await metadata();
  await page.getByLabel("Select 127.0.0.2:5432").check();
  await press(page, "Edit metadata");
  await page.getByRole("button", { name: "Remove owner" }).click();
  await press(page, "Apply");
  await session.results("the instance was registered with the metadata owner", 1);
  await page.reload();
  await page.getByRole("textbox", { name: "Value owner" }).fill("data");
  await press(page, "Add an entry");
  await page.keyboard.type(MARKUP);
  await page.keyboard.press("Tab");
  await page.keyboard.type("a=b, c");
  await press(page, "Apply");
  await session.results("Done", 1);
  must((await metadata()) === JSON.stringify({ [MARKUP]: "a=b, c", owner: "data" }), await metadata());
  await session.audited("overrideInstance");
  await press(page, "Undo");
  await session.results("Undone", 1);
  must((await metadata()) === before, await metadata());
  await page.getByRole("link", { name: "Back" }).click();
}

async function changeSettings(session) {
  const { page } = session;
  const save = async (name) => {
    const region = page.getByRole("region", { name, exact: true });
    await region.getByRole("button", { name: "Save" }).click();
    await region.getByRole("status").getByText("Done").waitFor();
  };
  await page.getByRole("link", { name: "Settings" }).click();
  await page.getByLabel("Share from 0 to 1").fill("0.4");
  await save("Protection threshold");
  await page.getByLabel("Type").selectOption("http");
  for (const [label, value] of [["Path", "/ping?a=1&b=2"], ["Interval (ms)", "2000"], ["Port", "81"]]) await page.getByLabel(label, { exact: true }).fill(value);
  await save("Health check");
  await page.getByLabel("Minimum available instances").fill("3");
  await save("Site policy");
  await page.reload();
  await session.picture("settings");
  // Only the admin, who works in `public`, may see the query.
  const path = session.namespace === "public" ? "/ping?a=1&b=2" : "/ping?******";
  must((await page.getByLabel("Path").inputValue()) === path, "the form shows the check");
  const { protectThreshold, metadata } = await session.get("/services/instances", { service: "ledger" });
  const { checker, port } = await session.get("/services/check", { service: "ledger" });
  const stored = [protectThreshold, metadata["roster.sites"], checker.type, checker.intervalMillis, port].join();
  must(stored === "0.4,failover:3,http,2000,81", stored);
  await page.getByRole("combobox", { name: "Policy" }).selectOption("local");
  await save("Site policy");
  must((await session.get("/services/instances", { service: "ledger" })).metadata["roster.sites"] === "local", "the policy is local");
  for (const operation of ["protectService", "setHealthCheck", "setSitePolicy"]) await session.audited(operation);
}

async function removeInstance(session) {
  const { page } = session;
  await session.open("service", { service: "ledger" });
  await page.getByLabel("Select 127.0.0.2:5432").check();
  await press(page, "Remove");
  await page.getByText("Will be removed").waitFor();
  await press(page, "Apply");
  await session.results("Done", 1);
  must((await session.get("/services/instances", { service: "ledger" })).instances.length === 0, "it is gone");
  await session.audited("deregisterInstance");
}

/** The admin creates a namespace, and a user who may use only that. Both have markup in their names. */
async function manageUsers(session, user) {
  const { page, dialog } = session;
  const row = (region, name) => page.getByRole("region", { name: region }).getByRole("row", { name });
  await session.open("namespaces");
  await press(page, "New namespace");
  await fillDialog(page, { Name: "<i id='injected'>Team", "ID (random if empty)": "team", Description: MARKUP }, "Create");
  await page.getByRole("cell", { name: MARKUP }).waitFor();
  await session.open("users");
  for (const name of [user, "gone"]) {
    await press(page, "New user");
    await fillDialog(page, { "User name": name, Password: "a first password" }, "Create");
    await row("Users", name).waitFor();
  }
  await press(page, "New user");
  await fillDialog(page, { "User name": user, Password: PASSWORD }, "Create");
  await dialog.getByText(`user '${user}' already exists`).waitFor();
  await session.picture("user-dialog");
  await page.keyboard.press("Escape");
  await press(page, `Set password: ${user}`);
  await fillDialog(page, { "New password": PASSWORD }, "Save");
  await confirmPreview(page, "password: (current) → (new)");
  for (const role of [MARKUP, "spare"]) {
    await dialog.waitFor({ state: "detached" });
    await press(page, `Assign a role: ${user}`);
    await fillDialog(page, { Role: role }, "Save");
  }
  await row("Roles", "spare").waitFor();
  for (const resource of ["team:*:*", "public:*:*"]) {
    await press(page, `Grant a permission: ${MARKUP}`);
    await dialog.getByLabel("Access").selectOption("rw");
    await fillDialog(page, { Resource: resource }, "Save");
    await row("Permissions", resource).waitFor();
  }
  await session.picture("users");
  for (const [button, gone] of [[`Remove ${MARKUP} public:*:*`, row("Permissions", "public")], [`Remove spare: ${user}`, row("Roles", "spare")], ["Remove gone", row("Users", "gone")]]) {
    await press(page, button);
    await session.check();
    await press(page, "Confirm");
    await gone.waitFor({ state: "detached" });
  }
  for (const operation of ["createNamespace", "createUser", "setPassword", "addRole", "removeRole", "addPermission", "removePermission", "deleteUser"]) {
    await session.audited(operation);
  }
}

async function switchNamespace({ page, node }) {
  const chosen = page.getByRole("combobox", { name: "Namespace" });
  await page.goto(`${node.url}/console/services`);
  await Promise.all([page.waitForEvent("load"), chosen.selectOption("team")]);
  await page.getByRole("link", { name: "Cluster", exact: true }).click();
  await page.getByRole("link", { name: "Configurations" }).click();
  await page.goto(`${node.url}/console/configs`);
  must((await chosen.inputValue()) === "team", "the choice stays");
}

/** The user of one namespace can neither review nor change anything in another one. */
async function stayInNamespace({ page, node }) {
  for (const path of ["config?dataId=orders.yaml", "config/review?dataId=orders.yaml&revision=1", "configs/change?action=remove&ids=1", "service/settings?service=ledger"]) {
    must((await page.goto(`${node.url}/console/${path}&namespace=public`)).status() === 403, path);
  }
  const post = (path, body) => page.evaluate(async ([path, body]) => (await fetch(path, { method: "POST", body: JSON.stringify(body) })).status, [path, body]);
  for (const [path, body] of [
    ["/console/config/review?namespace=team&dataId=orders.yaml", { steps: [{ method: "POST", path: "/roster/v1/configs/content", input: { namespace: "public", dataId: "orders.yaml", content: "a" } }] }],
    ["/roster/v1/configs/clone", { namespace: "public", dataId: "orders.yaml", toNamespace: "team", toDataId: "stolen" }],
    ["/roster/v1/configs/clone", { namespace: "team", dataId: "orders.yaml", toNamespace: "public", toDataId: "planted" }],
    ["/roster/v1/access/users", { user: "mallory", password: PASSWORD }],
  ]) {
    must((await post(path, body)) === 403, `${path} with ${JSON.stringify(body)}`);
  }
}

const TASKS = {
  "creates a config, with highlighting, search and a marked mistake": createConfig,
  "sees the diff and the listeners before a publish": publishChange,
  "sees both changes after a conflict, and loses neither": resolveConflict,
  "is asked before a draft is discarded": keepDraft,
  "restores a version after its review": restoreVersion,
  "starts, stops and promotes gray releases": releaseGray,
  "replaces no gray release and promotes over no change unseen": resolveGrayConflicts,
  "publishes a config that was removed meanwhile, with its attributes": recreateRemoved,
  "keeps the line endings of a config": keepLineEndings,
  "exports, clones, removes and imports several configs": changeSeveralConfigs,
  "registers a persistent instance": registerInstance,
  "edits its metadata, and takes that back": editMetadata,
  "sets the protection threshold, the health check and the site policy": changeSettings,
  "removes the persistent instance": removeInstance,
};

export async function workDaily(browser, node, pictures) {
  const user = `tom${MARKUP}`;
  const sessions = [];
  for (const [name, namespace] of [["nacos", "public"], [user, "team"]]) {
    const session = new Session(await openPage(browser), node, name, namespace, pictures);
    sessions.push(session);
    await logInAs(session.page, node, name, PASSWORD);
    if (name === "nacos") await step("manages a namespace, users, roles and permissions", () => manageUsers(session, user));
    for (const [task, perform] of Object.entries(TASKS)) {
      await step(`in ${namespace}: ${task}`, () => perform(session).then(() => session.check()));
    }
  }
  await step("the namespace switch stays", () => switchNamespace(sessions[0]));
  await step("a user of one namespace stays in it", () => stayInNamespace(sessions[1]));
  await step("the audit log shows markup as text", () => sessions[0].open("audit").then(() => sessions[0].picture("audit")));
}
