// Somebody starts a migration on the page Origins, follows it and ends it, and links sites.

import { join } from "node:path";
import { PASSWORD, RosterNode } from "./node.js";
import { confirmPreview, DESKTOP, fillDialog, inspect, logInAs, must, openPage, PHONE, press, step, TABLET } from "./steps.js";

const ADDRESSES = "Server addresses, comma-separated";
const login = (password) => ({ "Remote user": "nacos", "Remote password": password });

export async function migrate(browser, program, pictures) {
  const [node, source] = [await RosterNode.start(program), await RosterNode.start(program)];
  const page = await openPage(browser);
  const section = (name) => page.locator(`section[data-key=${name}]`);
  const services = (where) => page.getByRole("region", { name: where }).getByRole("link");
  const confirm = async (name) => {
    await press(page, name);
    await press(page, "Confirm");
  };
  const start = async () => {
    await press(page, "Migrate from Nacos");
    // The source is a Roster, which shows no password hashes. Its users would block the end.
    await page.getByLabel("Skip users").check();
    await fillDialog(page, { [ADDRESSES]: source.url, ...login(PASSWORD) }, "Start");
    await section("nacos").getByText("Up to date").waitFor();
  };
  const owner = (side) => section("nacos").locator(".details div", { hasText: "are changed in" }).getByText(side, { exact: true }).waitFor();
  try {
    await step("starts a migration, and sees which applications have moved", async () => {
      for (const [service, host] of [["orders", 5], ["stock", 6]]) await source.register(service, `127.0.0.${host}`, 8080);
      await logInAs(page, node, "nacos", PASSWORD);
      await page.getByRole("link", { name: "Migration and sites" }).click();
      await start();
      await services("Still in Nacos").nth(1).waitFor();
      for (const [service, host] of [["stock", 7], ["cart", 8]]) await node.register(service, `127.0.0.${host}`, 8080);
      await services("Moved to Roster").getByText("cart").waitFor();
      must((await services("On both sides").allInnerTexts()).join() === "stock", "stock is moving");
      must((await services("Still in Nacos").allInnerTexts()).join() === "orders", "orders remains");
      await page.getByRole("row", { name: /instances of Nacos are still listed.*Finish the migration/ }).waitFor();
      await confirm("Finish the migration");
      await confirmPreview(page, "finish is not safe now", "Cancel");
      await page.getByRole("status").getByText("finish is not safe now").click();
    });
    await step("links a site, and unlinks it", async () => {
      await press(page, "Link a site");
      await fillDialog(page, { "Site name": "west", [ADDRESSES]: source.url, ...login("<b>wrong</b>") }, "Link");
      await page.getByRole("dialog").getByText("rejected the credentials").waitFor();
      await fillDialog(page, login(PASSWORD), "Link");
      await section("west").getByText("Up to date").waitFor();
      await node.ask("POST", "/roster/v1/sites", { site: "south", urls: ["http://127.0.0.1:1"], force: true });
      await section("south").locator(".notice").waitFor();
      for (const [size, viewport] of Object.entries({ phone: PHONE, tablet: TABLET, desktop: DESKTOP })) {
        await page.setViewportSize(viewport);
        await inspect(page, join(pictures, `migration-${size}.png`), true);
      }
      await section("south").getByRole("button", { name: "Unlink" }).click();
      await press(page, "Confirm");
      await section("south").waitFor({ state: "detached" });
      const { changes } = await node.get("/access/audit", { operation: "linkSite" });
      must(changes.length > 0 && !JSON.stringify(changes).includes(PASSWORD), "the audit log has the link, but not its password");
    });
    await step("switches the configs and back, aborts, and finishes", async () => {
      await confirm("Change configurations in Roster");
      await owner("Roster");
      await confirm("Change configurations in Nacos again");
      await owner("Nacos");
      for (const [service, host] of [["orders", 5], ["stock", 6]]) await source.deregister(service, `127.0.0.${host}`, 8080);
      for (const [service, host] of [["stock", 7], ["cart", 8]]) await node.deregister(service, `127.0.0.${host}`, 8080);
      await until(node, (nacos) => nacos.imported + nacos.held + nacos.exported === 0);
      await confirm("Go back to Nacos");
      await section("nacos").waitFor({ state: "detached" });
      await start();
      await until(node, (nacos) => nacos.clientCount === 0);
      await confirm("Finish the migration");
      await section("nacos").waitFor({ state: "detached" });
    });
    await step("accepts a blocker, and is not told to use a flag", async () => {
      await source.register("orders", "127.0.0.5", 8080);
      await start();
      await until(node, (nacos) => nacos.imported > 0);
      await confirm("Finish the migration");
      const question = page.locator("#confirm[open]");
      await question.getByText("instances of Nacos are still listed").waitFor();
      must(!(await question.innerText()).includes("--"), "it names a flag");
      await inspect(page, join(pictures, "migration-blocked.png"));
      await press(page, "Confirm");
      await question.locator("input:focus:invalid").check();
      await press(page, "Confirm");
      await section("nacos").waitFor({ state: "detached" });
    });
  } finally {
    node.stop();
    source.stop();
  }
}

/** Waits for a status of the migration. */
async function until(node, holds) {
  for (const end = Date.now() + 30_000; ; await new Promise((resolve) => setTimeout(resolve, 100))) {
    const status = JSON.parse(await node.ask("GET", "/roster/v1/origins?detailed=true")).origins.find(({ name }) => name === "nacos");
    if (holds(status)) return;
    if (Date.now() > end) throw new Error(JSON.stringify(status));
  }
}
