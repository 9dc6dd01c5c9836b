// Every job can be finished: lists page, searches find, and errors say what to change.

import { readFileSync } from "node:fs";
import { request } from "node:http";
import { rootCertificates } from "node:tls";
import { NacosClient } from "./client.js";
import { PASSWORD } from "./node.js";
import { confirmPreview, fillDialog, logInAs, must, press } from "./steps.js";

/** A flag, an environment variable, or a parameter of Nacos or of the API. */
const JARGON = /--[a-z]|ROSTER_|Param '|\b[a-z]+[A-Z][a-z]+|[a-z]_[a-z]/;

async function search(page, label, text) {
  await page.getByRole("main").getByRole("searchbox", { name: label, exact: true }).fill(text);
  await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
}

async function pageThroughAuditTrail(session) {
  const { page } = session;
  for (let number = 0; number < 205; number++) await session.publish(`Audited-${number}`, "a");
  await session.open("audit", { target: "aUDITED" });
  await page.getByRole("link", { name: "Next" }).click();
  await page.getByRole("row", { name: "config/Audited-0" }).waitFor();
}

async function searchUsers(session) {
  const { page, node } = session;
  await node.ask("POST", "/roster/v1/access/users", { user: "Carol", password: PASSWORD });
  await session.open("users");
  await search(page, "Find by name", " cAR");
  const found = await page.getByRole("region", { name: "Users" }).getByRole("rowheader").allInnerTexts();
  must(found.join() === "Carol", `the users: ${found}`);
}

async function exportSearchResult(session) {
  const { page } = session;
  for (const name of ["Ledger.yaml", "ledger-db.yaml", "other.yaml"]) await session.publish(name, "a: 1");
  await session.open("configs");
  await search(page, "Name", "LEDGER");
  await page.getByLabel("Select all").check();
  const [download] = await Promise.all([page.waitForEvent("download"), press(page, "Export")]);
  const zip = readFileSync(await download.path(), "latin1");
  must(zip.includes("Ledger.yaml") && zip.includes("ledger-db.yaml") && !zip.includes("other.yaml"), "the export differs from the list");
}

async function pageThroughClients(session) {
  const { page, node } = session;
  await node.register("popular", "127.0.0.2", 80);
  for (let number = 0; number < 55; number++) {
    await node.register("popular", "127.0.0.3", 100 + number);
    const client = await NacosClient.connect(node, `caller-${number}`);
    await Promise.all([client.subscribe("popular"), client.listen("public", "popular.yaml")]);
  }
  for (const [path, query, name] of [["service", { service: "popular" }, "Subscribers"], ["config", { dataId: "popular.yaml" }, "Listeners"]]) {
    await session.open(path, query);
    const list = page.getByRole("region", { name });
    await list.getByRole("link", { name: "Next" }).click();
    await list.locator("[rel=prev]").waitFor();
    must((await list.getByRole("rowheader").count()) === 5, `the second page of ${name}`);
    await session.picture(`second-page-${path}`);
  }
}

async function findMissingService(session) {
  const { page, node } = session;
  await node.ask("POST", "/roster/v1/namespaces", { id: "dev", name: "dev" });
  await node.register("wishlist", "127.0.0.2", 80, { namespace: "dev" });
  await session.open("services", { query: "wishlist" });
  await page.getByRole("link", { name: "Another namespace has a matching service" }).click();
  await page.getByRole("link", { name: "wishlist" }).waitFor();

  await node.ask("POST", "/roster/v1/access/grant", { role: "readers", namespace: "public", action: "r", user: "rita", password: PASSWORD });
  const login = await node.ask("POST", `/v3/auth/user/login?${new URLSearchParams({ username: "rita", password: PASSWORD })}`);
  const client = await NacosClient.connect(node, "cart", "", JSON.parse(login).accessToken);
  must(await client.register("cart", "127.0.0.2", 80).then(() => false, () => true), "a reader can register");
  await session.open("services", { query: "cart" });
  await page.getByText("A registration of cart from").waitFor();

  const register = new URLSearchParams({ serviceName: "Refund-Service", groupName: "PAY", ip: "127.0.0.2", port: 80, accessToken: JSON.parse(login).accessToken });
  const denied = await new Promise((resolve) => request(`${node.url}/nacos/v1/ns/instance?${register}`, { method: "POST" }, resolve).end());
  must(denied.resume().statusCode === 403, "a reader can register over HTTP");
  await session.open("services", { query: "pay REFUND", namespace: "*" });
  await page.getByText(/A registration of .*Refund-Service.* from/).waitFor();

  await node.ask("POST", "/roster/v1/access/grant", { role: "developers", namespace: "dev", action: "r", user: "dora", password: PASSWORD });
  await page.context().clearCookies();
  await logInAs(page, node, "dora", PASSWORD);
  await session.open("services", { query: "refund", namespace: "*" });
  must((await page.getByText("Refund-Service").count()) === 0, "a user of another namespace sees the denial");
}

async function readErrors(session) {
  const { page, node } = session;
  const instance = { Service: "db", "IP address or host": "127.0.0.2", Port: "1" };
  const register = ["services", "Register a persistent instance", "Register"];
  const link = ["origins", "Link a site", "Link"];
  const site = (address) => ({ "Site name": "west", "Server addresses, comma-separated": address });
  const check = async (expected) => {
    const error = page.locator("output.bad:not(:empty), #toast.bad:not(:empty), .plan .bad").first();
    await error.waitFor();
    const text = await error.innerText();
    must(text.includes(expected) && !JARGON.test(text), text);
  };

  for (const [path, opener, submit, fields, expected] of [
    [...register, { ...instance, Service: "a b" }, "the service name cannot contain spaces"],
    [...register, { ...instance, Group: "a/b" }, "the group can contain only"],
    ["namespaces", "New namespace", "Create", { Name: "a#b" }, "the namespace name cannot contain"],
    [...link, site("127.0.0.1:1"), "cannot reach"],
    [...link, site(node.url), "is this cluster"],
    [...link, site("http://ann:secret@127.0.0.1:1"), "without credentials"],
  ]) {
    await session.open(path);
    await press(page, opener);
    await fillDialog(page, fields, submit);
    await check(expected);
  }

  await session.publish("valid.yaml", "a: 1");
  for (const [query, fields, expected] of [
    [{}, { dataId: "a/b" }, "the config name can contain only"],
    [{ dataId: "valid.yaml" }, { tags: "a,b,c,d,e,f" }, "tags"],
  ]) {
    await session.open("config", query);
    for (const [name, value] of Object.entries(fields)) await page.locator(`#config [name=${name}]`).fill(value);
    await session.type("a: 2");
    await press(page, "Review and publish");
    await check(expected);
  }
}

async function addSecretRecipient(session) {
  const { page, node } = session;
  const recipients = page.getByLabel("Recipients of secrets");
  const region = page.getByRole("region", { name: "Health check" });
  const save = async () => {
    await region.getByRole("button", { name: "Save" }).click();
    await region.getByRole("status").getByText("Done").waitFor();
    return (await node.get("/services/check", { service: "vault" })).secretRecipients.join();
  };
  await node.register("vault", "127.0.0.2", 1, { ephemeral: false });
  await node.ask("POST", "/roster/v1/services/check", { service: "vault", checker: { type: "http", path: "/", headers: { "X-Token": "secret" } } });
  await session.open("service/settings", { service: "vault" });
  must((await recipients.inputValue()) === "127.0.0.2:1", "the page does not show the recipients");
  await recipients.fill("127.0.0.2:1， 127.0.1.0/24");
  must((await save()) === "127.0.1.0/24,127.0.0.2:1", "the network is no recipient");
  await session.picture("secret-recipients");

  // An edit of something else leaves a colleague's choice.
  await page.reload();
  await page.getByLabel("Interval (ms)").fill("7000");
  await node.ask("POST", "/roster/v1/services/check", { service: "vault", checker: { type: "http", path: "/", headers: { "X-Token": "secret" } }, secretRecipients: ["127.0.0.9:1"] });
  must((await save()) === "127.0.0.9:1", "the colleague's recipients are gone");
}

async function editCheckWithSecrets(session) {
  const { page, node } = session;
  const region = page.getByRole("region", { name: "Health check" });
  const setCheck = (checker) => node.ask("POST", "/roster/v1/services/check", { service: "ledger", checker });
  const http = (token) => setCheck({ type: "http", path: `/up?key=${token}`, headers: { "X-Token": token } });
  const stored = () => node.get("/services/check", { service: "ledger" });
  const edit = async (label, value) => {
    await session.open("service/settings", { service: "ledger" });
    await region.getByLabel(label, { exact: true }).fill(value);
  };
  const save = async (...previews) => {
    await region.getByRole("button", { name: "Save" }).click();
    for (const text of previews) await confirmPreview(page, text);
    await region.getByRole("status").getByText("Done").waitFor();
  };
  await node.register("ledger", "127.0.0.2", 1, { ephemeral: false });

  await http("first");
  await edit("Interval (ms)", "7000");
  await http("bob");
  await save();
  const { checker } = await stored();
  must(checker.headers["X-Token"] === "bob" && checker.path === "/up?key=bob" && checker.intervalMillis === 7000, JSON.stringify(checker));

  await edit("Headers", "X-Token:ann");
  await http("eve");
  await save("Someone else has changed");
  await edit("Headers", "");
  await save("headers: (current) → (removed)");

  await node.ask("POST", "/roster/v1/access/grant", { role: "writers", namespace: "public", action: "rw", user: "walt", password: PASSWORD });
  await page.context().clearCookies();
  await logInAs(page, node, "walt", PASSWORD);
  await http("hidden");
  await edit("Interval (ms)", "8000");
  await save();
  must((await stored()).checker.headers["X-Token"] === "hidden", "the header is gone");

  await setCheck({ type: "mysql", user: "probe", password: "hidden" });
  await edit("Interval (ms)", "9000");
  await save();
  must((await stored()).secretRecipients, "the password is gone");
  await page.reload();
  await page.getByLabel("Remove the password").check();
  await session.picture("mysql-check");
  await save("password: (current) → (removed)");
  must(!(await stored()).secretRecipients, "the password stays");
}

async function editSite(session) {
  const { page, node } = session;
  const site = { site: "north", urls: ["http://127.0.0.1:1"], user: "reader", password: "hidden", ca: rootCertificates[0], priority: 7, force: true };
  await node.ask("POST", "/roster/v1/sites", site);
  await session.open("origins");
  await press(page, "Edit north");
  for (const [label, value] of [["Remote user", "reader"], ["Priority", "7"], ["Server addresses", site.urls[0]]]) {
    must((await session.dialog.getByLabel(label).inputValue()) === value, `the form does not show ${value}`);
  }
  await session.dialog.getByLabel("Remove the user and the password").check();
  await session.dialog.getByLabel("Remove the CA certificate").check();
  await session.picture("edit-site");
  await press(page, "Save");
  await page.locator("#confirm[open]").getByText("ca: (current) → (removed)").waitFor();
  await confirmPreview(page, "password: (current) → (removed)", "Cancel");
}

async function trimMetadata(session) {
  const { page, node } = session;
  await node.register("padded", "127.0.0.2", 1);
  await session.open("service/change", { service: "padded", action: "metadata", instance: "127.0.0.2:1/DEFAULT" });
  await press(page, "Add an entry");
  await page.getByPlaceholder("Key").last().fill(" zone ");
  await page.getByPlaceholder("Value").last().fill(" b ");
  await page.locator(".plan").getByText("metadata.zone").first().waitFor();
  await press(page, "Apply");
  await session.results("Done", 1);
  const { instances: [{ metadata }] } = await session.get("/instances", { service: "padded" });
  must(metadata.zone === "b", JSON.stringify(metadata));
}

export const DEAD_END_TASKS = {
  "pages through the audit log": pageThroughAuditTrail,
  "searches users": searchUsers,
  "finds configs in any case, and exports what she has found": exportSearchResult,
  "pages through subscribers, and through the listeners of a config that does not exist yet": pageThroughClients,
  "learns that a service is in another namespace, or is denied": findMissingService,
  "gets errors that name a field and its rule": readErrors,
  "sees and changes who gets the secrets of a health check": addSecretRecipient,
  "edits a health check, which keeps the secrets that she has not touched": editCheckWithSecrets,
  "edits a linked site, and can remove its login and its CA": editSite,
  "enters metadata with spaces around it": trimMetadata,
};
