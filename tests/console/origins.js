// Somebody ends a migration on the page Origins, while a linked site does not answer.

import { join } from "node:path";
import { PASSWORD, RosterNode } from "./node.js";
import { DESKTOP, inspect, logInAs, must, PHONE, step } from "./steps.js";

export async function migrate(browser, program, pictures) {
  const [node, source] = [await RosterNode.start(program), await RosterNode.start(program)];
  const page = await (await browser.newContext({ locale: "en-GB", viewport: DESKTOP })).newPage();
  page.on("dialog", (dialog) => dialog.accept());
  const remote = { urls: source.url, login: `nacos:${PASSWORD}` };
  const section = (name) => page.locator(`section[data-key=${name}]`);
  const press = async (name, result) => {
    await page.getByRole("button", { name }).click();
    await (result ? page.getByText(result).waitFor() : section("nacos").waitFor({ state: "detached" }));
  };
  const start = async () => {
    // The source is a Roster, which shows no password hashes. Its users would block the end.
    await node.ask("POST", "/roster/v1/migration/start", { ...remote, skipUsers: true });
    await until(node, (nacos) => nacos.state === "following");
  };
  try {
    await step("sees a migration and two sites", async () => {
      await source.register("orders", "127.0.0.5", 8080);
      await start();
      await node.ask("POST", "/roster/v1/sites", { site: "west", ...remote });
      await node.ask("POST", "/roster/v1/sites", { site: "south", urls: "http://127.0.0.1:1", force: true });
      await logInAs(page, node, "nacos", PASSWORD);
      await page.getByRole("link", { name: "Origins" }).click();
      for (const name of ["nacos", "west"]) await section(name).getByText("up to date").waitFor();
      await section("south").locator(".notice").waitFor();
      await press("Finish the migration", "finish is not safe now");
      for (const [size, viewport] of Object.entries({ phone: PHONE, desktop: DESKTOP })) {
        await page.setViewportSize(viewport);
        await inspect(page, join(pictures, `migration-${size}.png`), true);
      }
      must(await page.locator("header nav").evaluate((nav) => nav.scrollWidth <= nav.clientWidth), "the menu is cut off");
    });
    await step("switches the configs and back, aborts, and finishes", async () => {
      await press("Change configurations in Roster", "are changed in Roster");
      await press("Change configurations in Nacos again", "are changed in Nacos");
      await source.deregister("orders", "127.0.0.5", 8080);
      await until(node, (nacos) => nacos.imported + nacos.held === 0);
      await press("Go back to Nacos");
      await start();
      await until(node, (nacos) => nacos.clientCount === 0);
      await page.reload();
      await press("Finish the migration");
    });
  } finally {
    node.stop();
    source.stop();
  }
}

/** Waits for a status of the migration. */
async function until(node, holds) {
  for (const end = Date.now() + 30_000; ; await new Promise((resolve) => setTimeout(resolve, 100))) {
    const status = JSON.parse(await node.ask("GET", "/roster/v1/origins?clients=true")).find(({ name }) => name === "nacos");
    if (holds(status)) return;
    if (Date.now() > end) throw new Error(JSON.stringify(status));
  }
}
