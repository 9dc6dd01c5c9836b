// Every job can be finished: lists page, searches find, and errors say what to change.

import { readFileSync } from "node:fs";
import { NacosClient } from "./client.js";
import { PASSWORD } from "./node.js";
import { fillDialog, must, press } from "./steps.js";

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

export const DEAD_END_TASKS = {
  "pages through the audit trail": pageThroughAuditTrail,
  "searches users": searchUsers,
  "finds configs in any case, and exports what she has found": exportSearchResult,
  "pages through subscribers, and through the listeners of a config that does not exist yet": pageThroughClients,
  "learns that a service is in another namespace, or is denied": findMissingService,
  "gets errors that name a field and its rule": readErrors,
  "sees and changes who gets the secrets of a health check": addSecretRecipient,
};
