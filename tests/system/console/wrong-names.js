// Somebody types wrong names into forms and URLs. tests/slow/wrong_names/forms.rs tries every field without a browser.

import { join } from "node:path";
import { PASSWORD } from "./node.js";
import { fillDialog, inspect, logInAs, must, openPage, press, step } from "./steps.js";

const UUID = "7c1e0b52-3f0a-4d6e-9a55-0c2d8f41b7aa";
const GRANT = ["users", "Give a team access to a namespace", "Allow"];
const TEAM = { "Team (a role)": "shop", Namespace: UUID, Member: "ann" };

/** The page, the button that opens a dialog, the one that sends it, its fields, and a part of the rejection. */
const MISTAKES = [
  [...GRANT, { ...TEAM, Namespace: "prod" }, `Did you mean ${UUID}`],
  [...GRANT, { ...TEAM, Member: "Ann" }, "Did you mean ann?"],
  ["users", "New permission", "Save", { Role: "shop", Resource: "prod:*:*" }, `Did you mean ${UUID}`],
  ["users", "New permission", "Save", { Role: "shpo", Resource: "dev:*:*" }, "Did you mean shop?"],
  ["users", "New role", "Save", { Role: "ann", "User name": "shop" }, "no such user"],
  ["services", "Register a persistent instance", "Register", { Service: "db", "IP address or host": "127.0.0.9:5432", Port: "5432" }, "without a port"],
];

export async function typeWrongNames(browser, node, pictures) {
  await node.fill(0);
  await node.ask("POST", "/roster/v1/namespaces", { id: UUID, name: "prod" });
  await node.ask("POST", "/roster/v1/configs/content", { namespace: UUID, dataId: "cart.yaml", content: "a: 1" });
  // The health checks of `ledger` fail at some point, whatever the forms do.
  const withoutHealth = (key, value) => (["availableCount", "unhealthyCount"].includes(key) ? undefined : value);
  const state = async () => JSON.stringify(await Promise.all(["/namespaces", "/services", "/access/accounts"].map((path) => node.get(path))), withoutHealth);
  const before = await state();

  const page = await openPage(browser);
  await logInAs(page, node, "nacos", PASSWORD);
  const open = (path) => page.goto(`${node.url}/console/${path}`);

  for (const [number, [path, opener, submit, fields, rejection]] of MISTAKES.entries()) {
    await step(`"${opener}" rejects ${Object.values(fields).join(", ")}`, async () => {
      await open(path);
      await press(page, opener);
      await fillDialog(page, fields, submit);
      await page.getByRole("dialog").getByText(rejection).waitFor();
      await inspect(page, join(pictures, `wrong-name-${number}.png`));
    });
  }

  await step("a namespace with a config is not removed", async () => {
    await open("namespaces");
    await press(page, "Remove prod");
    await page.getByText("is not empty (configs: 1").waitFor();
  });

  await step("a wrong name in a URL is not an empty page", async () => {
    for (const [path, meant] of [["services?namespace=stagign", "staging"], ["configs?namespace=prod", UUID], ["service?service=ordres", "orders"],
      ["history?service=ordres", "orders"], ["config?dataId=orders.yml", "orders.yaml"]]) {
      must((await open(path)).status() === 404, path);
      await page.getByText(`Did you mean ${meant}`).waitFor();
    }
  });

  await step("a new name that resembles another must be confirmed", async () => {
    await open("users");
    await press(page, "New role");
    await fillDialog(page, { Role: "shops", "User name": "ann" }, "Save");
    const question = page.locator("#confirm");
    await question.getByText("Did you mean shop?").waitFor();
    await inspect(page, join(pictures, "wrong-name-similar.png"));
    await question.getByRole("button", { name: "Cancel" }).click();
    await page.locator("#give-role output.bad").waitFor();
    must((await state()) === before, "a mistake has changed something");

    await press(page, "Save");
    await question.getByRole("button", { name: "Confirm" }).click();
    await page.getByRole("rowheader", { name: "shops" }).waitFor();
  });
}
