// Somebody drains a host on its page, finds it in the list of what is disabled, and puts it back.

import { join } from "node:path";
import { PASSWORD } from "./node.js";
import { inspect, logInAs, must, openPage, press, step } from "./steps.js";

const HOST = "10.0.0.5";

const listed = async (node, service) => (await node.get("/instances", { service })).instances.map(({ ip }) => ip).sort().join();
const maintenance = (page) => page.getByRole("region", { name: "In maintenance" });

async function drainHost(page, node, pictures) {
  await page.goto(`${node.url}/console/history?ip=${HOST}`);
  await press(page, "Drain host");
  await page.getByLabel("Reason", { exact: true }).fill("kernel update");
  await page.locator("[name=durationMillis]").selectOption("3600000");
  await inspect(page, join(pictures, "maintenance-dialog.png"));
  await press(page, "Drain");

  await page.getByRole("alert").getByText("No instance of public:DEFAULT_GROUP:billing will be available").waitFor();
  must((await listed(node, "billing")) === HOST, "the preview has changed something");
  await press(page, "Confirm");
  await maintenance(page).getByText("kernel update").waitFor();
  must((await listed(node, "orders")) === "10.0.0.6", "callers still get the host");
  const [{ startedAt, endsAt }] = (await node.get("/instances/disabled")).hosts;
  must(endsAt - startedAt === 3_600_000, "the maintenance has another duration");

  await node.register("cart", HOST, 8082);
  await page.reload();
  await page.getByRole("region", { name: "Instances", exact: true }).getByRole("row", { name: "cart" }).getByText("In maintenance").waitFor();
  await inspect(page, join(pictures, "maintenance-host.png"), true);
}

async function lookAsReader(page, node) {
  await node.ask("POST", "/roster/v1/access/grant", { role: "support", namespace: "public", action: "r", user: "ann", password: PASSWORD });
  await logInAs(page, node, "ann", PASSWORD);
  await page.goto(`${node.url}/console/history?ip=${HOST}`);
  await maintenance(page).getByText("kernel update").waitFor();
  must((await page.getByRole("button", { name: /Drain host|End maintenance/ }).count()) === 0, "a reader is offered changes");
  await page.context().close();
}

async function endMaintenance(page, node, pictures) {
  await page.goto(`${node.url}/console/services`);
  await page.getByRole("link", { name: "Disabled instances" }).click();
  await maintenance(page).getByText("kernel update").waitFor();
  const rows = page.getByRole("region", { name: "Instances", exact: true }).getByText("In maintenance");
  must((await rows.count()) === 3, "an instance of the host is not listed");
  await inspect(page, join(pictures, "maintenance-list.png"));

  await press(page, "End maintenance");
  await page.locator("#confirm[open]").waitFor();
  await press(page, "Confirm");
  await page.getByText("No instance is disabled").waitFor();
  must((await listed(node, "cart")) === HOST, "the host is not back");
}

export async function maintainHost(browser, node, pictures) {
  for (const [service, ip, port] of [["orders", HOST, 8080], ["orders", "10.0.0.6", 8080], ["billing", HOST, 8081]]) await node.register(service, ip, port);

  const page = await openPage(browser);
  await logInAs(page, node, "nacos", PASSWORD);
  await step("the page of a host drains it, after a preview that names what loses its last instance", () => drainHost(page, node, pictures));
  await step("a reader sees a maintenance, and cannot change it", async () => lookAsReader(await openPage(browser), node));
  await step("the list of disabled instances ends a maintenance", () => endMaintenance(page, node, pictures));
}
