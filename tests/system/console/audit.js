// The filters of the audit log, and the problems for somebody on call who is no admin.

import { PASSWORD } from "./node.js";
import { accessible, logInAs, must, openPage } from "./steps.js";

/** Eight hours ahead of UTC, so that a time which is not converted finds nothing. */
const ZONE = { timezoneId: "Asia/Shanghai", offset: 8 * 3_600_000 };
const MINUTE = 60_000;
const localTime = (at) => new Date(at + ZONE.offset).toISOString().slice(0, 16);

export async function filterAuditTrail(browser, node) {
  for (const namespace of ["audit-a", "audit-b"]) {
    await node.ask("POST", `/nacos/v1/cs/configs?tenant=${namespace}&group=g&dataId=audited&content=a`);
  }
  const [{ at }] = (await node.get("/access/audit", { namespace: "audit-a" })).changes;

  const page = await openPage(browser, { timezoneId: ZONE.timezoneId });
  await logInAs(page, node, "nacos", PASSWORD);
  await page.goto(`${node.url}/console/audit`);
  const field = (name) => page.locator("form.filters").getByLabel(name, { exact: true });
  const search = async (fields) => {
    for (const [name, value] of Object.entries(fields)) await field(name).fill(value);
    await Promise.all([page.waitForEvent("load"), page.locator("form.filters button").click()]);
    return page.locator("tbody tr").allInnerTexts();
  };

  const inNamespace = await search({ Namespace: "audit-a" });
  must(inNamespace.length === 1 && inNamespace[0].includes("audit-a:g:config/audited"), `the namespace: ${inNamespace}`);

  const period = { From: localTime(at), Until: localTime(at + MINUTE) };
  must((await search(period)).length === 1, "the period lacks the change");
  must((await field("From").inputValue()) === period.From, "the form has forgotten the start");
  await accessible(page);
  must((await search({ From: localTime(at + MINUTE), Until: "" })).length === 0, "a later period has the change");
  must((await search({ From: "", Until: localTime(at - MINUTE) })).length === 0, "an earlier period has the change");
  const second = (millis) => new Date(millis + ZONE.offset).toISOString().slice(0, 19).replace(/:00$/, "");
  must((await search({ From: second(at), Until: second(at) })).length === 1, "its second lacks the change");
  must((await search({ From: second(at + 1000), Until: "" })).length === 0, "the next second has the change");
  await page.context().close();
}

export async function seeProblemsOnCall(browser, node) {
  await node.ask("POST", "/roster/v1/access/users", { user: "pager", password: PASSWORD });
  await node.ask("POST", "/roster/v1/access/role-bindings", { role: "on-call", user: "pager" });
  await node.ask("POST", "/roster/v1/access/permissions", { role: "on-call", resource: "*:*:*", action: "r" });

  const page = await openPage(browser);
  await logInAs(page, node, "pager", PASSWORD);
  const menu = page.getByRole("navigation", { name: "Pages" });
  must((await menu.getByRole("link", { name: "Audit log" }).count()) === 0, "a reader is offered the audit log");
  await menu.getByRole("link", { name: "Problems" }).click();
  await page.getByRole("row", { name: "roster explain orders" }).first().waitFor();
  await page.context().close();
}
