// The rotation of a password, and the plans of changes of users and roles.

import { NacosClient } from "./client.js";
import { Session } from "./daily.js";
import { PASSWORD, RosterNode } from "./node.js";
import { confirmPreview, fillDialog, logInAs, must, openPage, press, step } from "./steps.js";

const USER = "app-prod";
const OLD = "the old password";
const NEW = "the new password";
const ENDS_ALL = "This closes 2 connections with 2 instances (cart, orders).";

/** Logs in as the user of the applications. `undefined` if the node rejects the password. */
async function tokenFor(node, password) {
  const response = await fetch(`${node.url}/roster/v1/access/login`, { method: "POST", body: JSON.stringify({ user: USER, password }), headers: { "content-type": "application/json" } });
  return (await response.json()).token;
}

/** Starts an application that registers one instance. */
async function startProvider(node, app, ip, password) {
  const client = await NacosClient.connect(node, app, "", await tokenFor(node, password));
  await client.register(app, ip, 8080);
  return client;
}

const countInstances = async (node, service) => (await node.get("/instances", { service })).instances.length;
const oldPasswords = (page) => page.getByRole("region", { name: "Old passwords" });

/** Waits until the question shows `warning`, and presses one of its buttons. */
async function answer({ page }, warning, button) {
  const question = page.locator("#confirm");
  await question.getByRole("alert").getByText(warning).waitFor();
  await question.getByRole("button", { name: button, exact: true }).click();
}

async function cancelHarmfulChanges(session) {
  const { page, node } = session;
  await session.open("users");
  for (const button of [`Remove ${USER}`, `Remove shop: ${USER}`, "Remove shop public:*:*"]) {
    await press(page, button);
    await answer(session, ENDS_ALL, "Cancel");
  }

  await press(page, `Set password: ${USER}`);
  await fillDialog(page, { "New password": NEW }, "Save");
  await page.locator("#confirm").getByText(ENDS_ALL).waitFor();
  await session.picture("rotation-question");
  await answer(session, ENDS_ALL, "Cancel");
  must((await tokenFor(node, OLD)) && !(await tokenFor(node, NEW)), "the password has changed");
}

async function keepOldPassword(session) {
  const { page, node } = session;
  await session.open("users");
  await press(page, `Set password: ${USER}`);
  await page.locator("#set-password").getByLabel("The old password expires").selectOption({ label: "in 1 hour" });
  await fillDialog(page, { "New password": NEW }, "Save");
  await confirmPreview(page, "oldPasswordsExpireAt");

  for (const app of ["cart", "orders"]) await oldPasswords(page).getByText(`127.0.0.1 ${app}`).waitFor();
  await session.picture("rotation-clients");
  must((await tokenFor(node, OLD)) && (await tokenFor(node, NEW)), "both passwords work");
  for (const app of ["cart", "orders"]) must((await countInstances(node, app)) === 1, `${app} has lost its instance`);
}

async function extend({ page, node }) {
  const end = async () => (await node.get("/access/rotations")).rotations[0].expiresAt;
  const before = await end();
  await press(page, `Extend: ${USER}`);
  await page.locator("#extend-rotation").getByLabel("The old password expires").selectOption({ label: "in 7 days" });
  await press(page, "Save");
  await confirmPreview(page, "oldPasswordsExpireAt");
  await page.locator("#extend-rotation").waitFor({ state: "hidden" });
  must((await end()) - before > 6 * 86_400_000, "the end is not later");
}

async function changeNothingWithOldPassword(page, node) {
  await logInAs(page, node, USER, OLD);
  await page.goto(`${node.url}/console/account`);
  await page.getByLabel("Old password", { exact: true }).fill(OLD);
  await page.getByLabel("New password", { exact: true }).fill("a stolen account");
  await page.keyboard.press("Enter");
  await page.getByText("logged in with an old password").waitFor();
  must(!(await tokenFor(node, "a stolen account")), "the old password has changed the account");
}

async function allowLess(session) {
  const { page, dialog } = session;
  await press(page, "Grant a permission: shop");
  await dialog.getByLabel("Access").selectOption("r");
  await fillDialog(page, { Resource: "public:*:*" }, "Save");
  await page.getByText("the role still has: rw public:*:*").waitFor();
}

/** Only `cart` gets the new password in time. */
async function finishTooEarly(session, oldCart) {
  const { page, node } = session;
  await startProvider(node, "cart", "10.0.0.3", NEW);
  await oldCart.register("cart", "10.0.0.1", 8080, "deregisterInstance");
  oldCart.kill();
  await session.open("users");
  await oldPasswords(page).getByText("127.0.0.1 cart").waitFor({ state: "detached" });

  await press(page, `Revoke now: ${USER}`);
  await answer(session, "This closes 1 connection with 1 instance (orders).", "Confirm");
  await oldPasswords(page).waitFor({ state: "detached" });
  must(!(await tokenFor(node, OLD)), "the old password still works");

  await session.open("");
  await page.getByText("orders lost its only instance").first().waitFor();
  await session.open("problems");
  await page.getByText("an expired or revoked password or permission has disconnected providers").waitFor();
  await session.picture("rotation-loss");
  must((await countInstances(node, "cart")) === 1, "cart has lost its instance");
}

export async function rotatePassword(browser, program, pictures) {
  const node = await RosterNode.start(program);
  try {
    await node.ask("POST", "/roster/v1/access/grant", { role: "shop", namespace: "public", action: "rw", user: USER, password: OLD });
    const cart = await startProvider(node, "cart", "10.0.0.1", OLD);
    await startProvider(node, "orders", "10.0.0.2", OLD);
    const session = new Session(await openPage(browser), node, "nacos", "public", pictures);
    await logInAs(session.page, node, "nacos", PASSWORD);

    await step("sees how many connections and instances a change of a user or a role would end", () => cancelHarmfulChanges(session));
    await step("rotates a password without a loss, and sees who still uses the old one", () => keepOldPassword(session));
    await step("keeps the old password for longer", () => extend(session));
    await step("cannot change the account with the old password", async () => changeNothingWithOldPassword(await openPage(browser), node));
    await step("is told that rw stays when r is added", () => allowLess(session));
    await step("ends the old password at once, and sees the loss with its cause", () => finishTooEarly(session, cart));
  } finally {
    node.stop();
  }
}
