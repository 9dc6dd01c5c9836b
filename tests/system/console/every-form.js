// Tries each form that changes something: after Back, after a reload, with its default values, and with a colleague's change just before
// the last click. The templates say which forms there are, so a new one fails this test until it has a case.

import { readdirSync, readFileSync } from "node:fs";
import { PASSWORD, RosterNode } from "./node.js";
import { logInAs, must, openPage, press, step } from "./steps.js";

// `run` copies this file into `.cache/`.
const TEMPLATES = new URL("../../../../src/console/templates/", import.meta.url);
/** The cases for the forms of each template. A case is for one form, and its name begins with the endpoint. */
const CASES_OF = {
  "account.html": ["SET_PASSWORD of oneself"],
  "changes.html": ["DEREGISTER_INSTANCE", "DRAIN_INSTANCE", "OVERRIDE_INSTANCE"],
  "cluster.html": ["DEMOTE_NODE", "JOIN_CLUSTER", "PROMOTE_NODE", "REMOVE_NODE", "TRANSFER_LEADERSHIP"],
  "config.html": ["REMOVE_CONFIG of a gray release"],
  "configs_clone.html": ["CLONE_CONFIGS"],
  "configs_remove.html": ["REMOVE_CONFIG"],
  "events.html": ["DRAIN_INSTANCE as an undo", "OVERRIDE_INSTANCE as an undo"],
  "history.html": ["DRAIN_HOST"],
  "import.html": ["IMPORT_CONFIGS"],
  "maintenance.html": ["ENABLE_HOST"],
  "namespaces.html": ["CREATE_NAMESPACE", "DELETE_NAMESPACE", "UPDATE_NAMESPACE"],
  "origins.html": ["ABORT_MIGRATION", "FINISH_MIGRATION", "LINK_SITE", "LINK_SITE as an edit", "START_MIGRATION", "SWITCH_CONFIGS", "SWITCH_CONFIGS back", "UNLINK_SITE"],
  "register.html": ["REGISTER_INSTANCE"],
  "revert.html": ["REVERT_CONFIGS"],
  "review.html": ["PROMOTE_GRAY_RELEASE", "PUBLISH_CONFIG", "RESTORE_CONFIG"],
  "service_settings.html": ["PROTECT_SERVICE", "SET_HEALTH_CHECK", "SET_SITE_POLICY"],
  "users.html": [
    "ADD_PERMISSION", "ADD_ROLE", "CREATE_FIRST_ADMIN", "CREATE_USER", "DELETE_USER", "EXTEND_ROTATION", "FINISH_ROTATION", "GRANT_NAMESPACE",
    "REMOVE_PERMISSION", "REMOVE_ROLE", "RESTORE_IDENTITY", "REVOKE_IDENTITY", "SET_PASSWORD",
  ],
};
/** The uses of endpoints in templates that have no case, each with the reason. */
const WITHOUT_CASE = {
  "cluster.html DOWNLOAD_BACKUP": "only reads",
  "config.html COMPARE_CONFIG": "only reads",
  "config.html PUBLISH_CONFIG": "only opens review.html",
  "configs.html IMPORT_CONFIGS": "only opens import.html",
  "frame.html WATCH_SERVICES": "only reads",
};
/** The templates that may have forms without a plan. */
const WITHOUT_PLAN = ["cluster.html", "parts.html", "users.html"];
/** What a page shows when it has not made a change: a question, a review or an error. */
const STOPPED = "#confirm[open], #review[open] .plan, output.bad:not(:empty), #toast.bad:not(:empty), form :invalid:focus";
const ERROR = "output.bad:not(:empty), #toast.bad:not(:empty)";
const DAY = 86_400_000;
/** A provider for single sign-on that never answers. Identities can be revoked without it. */
const ISSUER = "http://127.0.0.1:1";

/**
 * The cases, by name. After `arrange`, Ann opens `page` and presses the button `opens`. She enters the `fields` by their names, and
 * presses `previews`, or waits until the preview on the page `shows` her input. Then Bob makes the change `meanwhile`, and Ann presses
 * `sends`. That must change nothing, unless both changes `addUp`, and his `remains`. A form without a plan may send its request,
 * but must leave the `state` as Bob has left it. A case may be `on` another node, or be tried `as` another user.
 */
function cases(node, source, withoutUsers, members) {
  const post = (path, body) => node.ask("POST", `/roster/v1${path}`, body);
  const remove = (path, query) => node.ask("DELETE", `/roster/v1${path}?${new URLSearchParams(query)}`);
  const publish = (dataId, content, more) => post("/configs/content", { dataId, content, ...more });
  const configId = async (dataId) => (await node.get("/configs/content", { dataId })).configId;
  const override = (service, more) => post("/instances/override", { service, ip: "127.0.0.2", port: 1, ...more });
  const service = async (name, more) => {
    for (const ip of ["127.0.0.2", "127.0.0.3"]) await node.register(name, ip, 1, more);
  };
  const instancePage = (name, action) => `service/change?service=${name}&action=${action}&instance=127.0.0.2:1/DEFAULT`;
  const drainHost = (ip, reason) => post("/hosts/maintenance", { ip, reason, allowEmpty: true, graceMillis: 0 });
  const user = (name) => post("/access/users", { user: name, password: PASSWORD });
  const rotate = (name, days) => post("/access/password", { user: name, password: `for ${days} days`, keepOldMillis: days * DAY });
  const team = (role) => post("/access/grant", { role, namespace: "public", action: "rw", user: `of-${role}`, password: PASSWORD });
  const link = (site, priority) => post("/sites", { site, urls: ["http://127.0.0.1:1"], priority, force: true });
  const remote = { urls: source.url, user: "nacos", password: PASSWORD };
  let rate = 100;
  const migrate = () => post("/migration/start", { ...remote, urls: [source.url], skipUsers: true, maxRequestsPerSecond: ++rate });
  const migrationStep = (previews) => ({ arrange: migrate, page: "origins", previews, meanwhile: migrate, sends: "Confirm" });
  const settings = (name, region, fields, meanwhile) => ({
    arrange: () => service(name, { ephemeral: false }),
    page: `service/settings?service=${name}`,
    fields,
    meanwhile,
    sends: (page) => page.getByRole("region", { name: region, exact: true }).getByRole("button", { name: "Save" }).click(),
  });

  const drain = (name) => post("/instances/drain", { service: name, ip: "127.0.0.2", port: 1, graceMillis: 0 });
  const undo = (name, change, meanwhile) => ({ arrange: () => service(name).then(change), page: `history?service=${name}`, meanwhile, sends: "Undo" });

  const revoke = (subject) => post("/access/revocations", { identity: `${ISSUER}#${subject}`, force: true });
  const restore = (subject) => remove("/access/revocations", { identity: `${ISSUER}#${subject}` });
  const [first, second, third] = members.map(({ url }) => new URL(url).host);
  const changeMember = (change, address) => members[0].ask("POST", `/roster/v1/cluster/${change}`, { address });
  const removeMember = (address) => members[0].ask("DELETE", `/roster/v1/cluster/members?address=${address}`);
  const membership = (form) => ({
    on: members[0],
    page: "cluster",
    sends: "Confirm",
    state: async () => {
      const group = (await members[0].get("/cluster")).raft;
      return [group.leader, ...group.members.map(({ address, suffrage }) => `${address} ${suffrage}`)].join();
    },
    ...form,
  });

  return {
    PUBLISH_CONFIG: {
      arrange: () => publish("publish", "1"),
      page: "config?dataId=publish",
      fields: { description: "Ann" },
      keepsDraft: true,
      previews: "Review and publish",
      meanwhile: () => publish("publish", "1", { description: "Bob" }),
      sends: "Publish",
    },
    RESTORE_CONFIG: {
      arrange: () => publish("restore", "1").then(() => publish("restore", "2")),
      page: "config?dataId=restore",
      previews: "Restore",
      meanwhile: () => publish("restore", "Bob"),
      sends: "Publish",
    },
    PROMOTE_GRAY_RELEASE: {
      arrange: () => publish("promote", "1").then(() => publish("promote", "2", { grayTag: "x" })),
      page: "config?dataId=promote",
      previews: "Promote to all clients",
      meanwhile: () => publish("promote", "Bob", { grayTag: "x" }),
      sends: "Publish",
    },
    REVERT_CONFIGS: {
      arrange: () => publish("revert", "1"),
      page: "config?dataId=revert",
      previews: "Revert request",
      meanwhile: () => publish("revert", "Bob"),
      sends: "Revert",
    },
    REMOVE_CONFIG: {
      arrange: () => publish("remove", "1"),
      page: async () => `configs/change?action=remove&ids=${await configId("remove")}`,
      meanwhile: () => publish("remove", "Bob"),
      sends: "Remove",
    },
    "REMOVE_CONFIG of a gray release": {
      arrange: () => publish("stop", "1").then(() => publish("stop", "2", { grayTag: "x" })),
      page: "config?dataId=stop",
      previews: "Stop",
      meanwhile: () => publish("stop", "Bob", { grayTag: "x" }),
      sends: "Confirm",
    },
    CLONE_CONFIGS: {
      arrange: () => publish("original", "1"),
      page: async () => `configs/change?action=clone&ids=${await configId("original")}`,
      fields: { overwrite: true, toDataId: "copy" },
      shows: "DEFAULT_GROUP:copy",
      meanwhile: () => publish("copy", "Bob"),
      sends: "Clone",
    },
    IMPORT_CONFIGS: {
      arrange: () => publish("import", "1"),
      page: "configs",
      opens: "Import",
      fields: { content: () => exported(node, "import"), overwrite: true },
      previews: "Preview",
      meanwhile: () => publish("import", "Bob"),
      sends: "Import",
    },

    REGISTER_INSTANCE: {
      page: "services",
      opens: "Register a persistent instance",
      fields: { service: "database", ip: "127.0.0.2", port: "1" },
      meanwhile: () => service("database", { ephemeral: false }),
      sends: "Register",
    },
    DEREGISTER_INSTANCE: {
      arrange: () => service("leaving", { ephemeral: false }),
      page: instancePage("leaving", "remove"),
      meanwhile: () => override("leaving", { weight: 2 }),
      sends: "Apply",
    },
    OVERRIDE_INSTANCE: {
      arrange: () => service("weighted"),
      page: instancePage("weighted", "weight"),
      fields: { weight: "3" },
      shows: "weight: 1 → 3",
      // Without an edit, the form stores the weight that it shows as an override.
      sendsDefaults: true,
      meanwhile: () => override("weighted", { weight: 0 }),
      sends: "Apply",
    },
    DRAIN_INSTANCE: {
      arrange: () => service("draining"),
      page: instancePage("draining", "drain"),
      meanwhile: () => override("draining", { enabled: false }),
      sends: "Apply",
    },
    "OVERRIDE_INSTANCE as an undo": undo("heavy", () => override("heavy", { weight: 5 }), () => override("heavy", { weight: 0 })),
    "DRAIN_INSTANCE as an undo": {
      ...undo("drained", () => drain("drained"), () => override("drained", { enabled: false })),
      addUp: true,
      remains: async () => (await node.get("/services/instances", { service: "drained" })).instances.some(({ enabled }) => enabled === false),
    },
    DRAIN_HOST: {
      page: "history?ip=127.0.0.4",
      opens: "Drain host",
      fields: { reason: "Ann" },
      previews: "Drain",
      meanwhile: () => drainHost("127.0.0.4", "Bob"),
      sends: "Confirm",
    },
    ENABLE_HOST: {
      arrange: () => drainHost("127.0.0.5", "Ann"),
      page: "history?ip=127.0.0.5",
      previews: "End maintenance",
      meanwhile: () => drainHost("127.0.0.5", "Bob"),
      sends: "Confirm",
    },
    PROTECT_SERVICE: {
      ...settings("protected", "Protection threshold", { protectThreshold: "0.2" }, () => post("/services/protection", { service: "protected", protectThreshold: 0.7 })),
      sendsDefaults: true,
    },
    SET_HEALTH_CHECK: {
      ...settings("checked", "Health check", { "checker.intervalMillis": "9000" }, () => post("/services/check", { service: "checked", checker: { type: "none" } })),
      sendsDefaults: true,
    },
    SET_SITE_POLICY: {
      ...settings("spread", "Site policy", { policy: "merge" }, () => post("/services/sites", { service: "spread", policy: "local" })),
      sendsDefaults: true,
    },

    CREATE_NAMESPACE: {
      page: "namespaces",
      opens: "New namespace",
      fields: { name: "Ann", id: "created" },
      meanwhile: () => post("/namespaces", { id: "created", name: "Bob" }),
      sends: "Create",
    },
    UPDATE_NAMESPACE: {
      arrange: () => post("/namespaces", { id: "renamed", name: "first" }),
      page: "namespaces",
      opens: "Rename first",
      fields: { name: "Ann" },
      sendsDefaults: true,
      meanwhile: () => post("/namespaces/update", { id: "renamed", name: "Bob" }),
      sends: "Save",
    },
    DELETE_NAMESPACE: {
      arrange: () => post("/namespaces", { id: "unused", name: "unused" }),
      page: "namespaces",
      previews: "Remove unused",
      meanwhile: () => publish("first", "Bob", { namespace: "unused" }),
      sends: "Confirm",
    },
    CREATE_USER: { page: "users", opens: "New user", fields: { user: "newcomer", password: PASSWORD }, meanwhile: () => user("newcomer"), sends: "Create" },
    DELETE_USER: { arrange: () => user("former"), page: "users", previews: "Remove former", meanwhile: () => rotate("former", 1), sends: "Confirm" },
    SET_PASSWORD: {
      arrange: () => user("forgetful"),
      page: "users",
      opens: "Set password: forgetful",
      fields: { password: "chosen by Ann" },
      previews: "Save",
      meanwhile: () => post("/access/password", { user: "forgetful", password: "chosen by Bob" }),
      sends: "Confirm",
    },
    "SET_PASSWORD of oneself": {
      as: "careful",
      page: "account",
      fields: { oldPassword: PASSWORD, password: "chosen by Ann" },
      previews: "Set password",
      meanwhile: () => rotate("careful", 1),
      sends: "Confirm",
    },
    EXTEND_ROTATION: {
      arrange: () => user("slow").then(() => rotate("slow", 2)),
      page: "users",
      opens: "Extend: slow",
      fields: { keepOldMillis: String(7 * DAY) },
      previews: "Save",
      meanwhile: () => post("/access/rotations", { user: "slow", keepOldMillis: 20 * DAY }),
      sends: "Confirm",
    },
    FINISH_ROTATION: {
      arrange: () => user("rotated").then(() => rotate("rotated", 1)),
      page: "users",
      previews: "Revoke now: rotated",
      meanwhile: () => rotate("rotated", 2),
      sends: "Confirm",
    },
    ADD_ROLE: {
      arrange: () => user("promoted"),
      page: "users",
      opens: "Assign a role: promoted",
      fields: { role: "leads" },
      meanwhile: () => post("/access/role-bindings", { role: "leads", user: "promoted" }),
      sends: "Save",
    },
    REMOVE_ROLE: {
      arrange: () => team("testers"),
      page: "users",
      previews: "Remove testers: of-testers",
      meanwhile: () => remove("/access/role-bindings", { role: "testers", user: "of-testers" }),
      sends: "Confirm",
    },
    ADD_PERMISSION: {
      arrange: () => team("billing"),
      page: "users",
      opens: "Grant a permission: billing",
      fields: { resource: "public:BILLS:*" },
      meanwhile: () => post("/access/permissions", { role: "billing", resource: "public:BILLS:*", action: "w" }),
      sends: "Save",
      addUp: true,
    },
    REMOVE_PERMISSION: {
      arrange: () => team("support"),
      page: "users",
      previews: "Remove support public:*:*",
      meanwhile: () => post("/access/grant", { role: "support", namespace: "public", action: "r", user: "of-support" }),
      sends: "Confirm",
    },
    GRANT_NAMESPACE: {
      page: "users",
      opens: "Give a team access to a namespace",
      fields: { role: "shop", action: "r", namespace: "public", user: "nacos" },
      meanwhile: () => team("shop"),
      sends: "Allow",
    },

    REVOKE_IDENTITY: {
      arrange: () => revoke("eve").then(() => restore("eve")),
      page: "users",
      previews: `Revoke ${ISSUER}#eve`,
      meanwhile: () => revoke("eve"),
      sends: "Confirm",
    },
    RESTORE_IDENTITY: { arrange: () => revoke("tom"), page: "users", meanwhile: () => restore("tom"), sends: `Restore ${ISSUER}#tom` },
    CREATE_FIRST_ADMIN: {
      on: withoutUsers,
      page: "users",
      opens: "Create the admin nacos",
      fields: { password: "chosen by Ann" },
      meanwhile: () => withoutUsers.ask("POST", "/roster/v1/access/admin", { password: PASSWORD }),
      sends: "Create",
      state: async () => {
        const login = await fetch(`${withoutUsers.url}/v3/auth/user/login`, { method: "POST", body: new URLSearchParams({ username: "nacos", password: PASSWORD }) });
        return login.status;
      },
    },

    TRANSFER_LEADERSHIP: membership({ arrange: () => changeMember("leader", first), previews: `Make leader: ${third}`, meanwhile: () => changeMember("demote", third) }),
    JOIN_CLUSTER: membership({
      arrange: () => changeMember("promote", third),
      opens: "Add a node",
      fields: { address: third },
      meanwhile: () => changeMember("demote", third),
      sends: "Add",
    }),
    DEMOTE_NODE: membership({ arrange: () => changeMember("promote", third), previews: `Make non-voter: ${third}`, meanwhile: () => changeMember("demote", third) }),
    PROMOTE_NODE: membership({ previews: `Make voter: ${third}`, meanwhile: () => removeMember(third) }),
    REMOVE_NODE: membership({ previews: `Remove: ${second}`, meanwhile: () => removeMember(second) }),

    LINK_SITE: { page: "origins", opens: "Link a site", fields: { site: "west", ...remote }, meanwhile: () => link("west", 2), sends: "Link" },
    UNLINK_SITE: { arrange: () => link("west", 2), page: "origins", previews: "Unlink", meanwhile: () => link("west", 3), sends: "Confirm" },
    "LINK_SITE as an edit": {
      arrange: () => post("/sites", { site: "east", ...remote, urls: [source.url], priority: 2 }),
      page: "origins",
      opens: "Edit east",
      fields: { priority: "4" },
      sendsDefaults: true,
      meanwhile: () => post("/sites", { site: "east", urls: ["http://127.0.0.1:1"], user: "", priority: 3, force: true }),
      sends: "Save",
    },
    START_MIGRATION: { page: "origins", opens: "Migrate from Nacos", fields: { ...remote, readOnly: true }, meanwhile: migrate, sends: "Start" },
    SWITCH_CONFIGS: migrationStep("Change configurations in Roster"),
    "SWITCH_CONFIGS back": {
      ...migrationStep("Change configurations in Nacos again"),
      arrange: () => migrate().then(() => post("/migration/switch-config", { force: true })),
    },
    FINISH_MIGRATION: migrationStep("Finish the migration"),
    ABORT_MIGRATION: migrationStep("Go back to Nacos"),
  };
}

/** A zip file with the configs that match `dataId`. */
export async function exported(node, dataId) {
  const query = new URLSearchParams({ dataId, accessToken: await node.token() });
  const response = await fetch(`${node.url}/v3/console/cs/config/export2?${query}`);
  return { name: "configs.zip", mimeType: "application/zip", buffer: Buffer.from(await response.arrayBuffer()) };
}

async function enter(page, fields = {}) {
  const dialog = page.locator("dialog[open]");
  const scope = (await dialog.count()) ? dialog : page.locator("main");
  for (const [name, value] of Object.entries(fields)) {
    const field = scope.locator(`[name="${name}"]:visible`).first();
    if (value === true) await field.check();
    else if (typeof value === "function") await field.setInputFiles(await value());
    else if ((await field.evaluate((element) => element.nodeName)) === "SELECT") await field.selectOption(value);
    else await field.fill(value);
  }
}

/** Fails if a field of the page has another value than the node has rendered. */
async function checkPristine(page, when) {
  const restored = await page.locator("main :is(input, textarea, select)").evaluateAll((fields) => fields.filter((field) => {
    if (field.options) return field.selectedIndex !== Math.max(0, [...field.options].findIndex((option) => option.defaultSelected));
    return field.value !== field.defaultValue || field.checked !== field.defaultChecked;
  }).map((field) => field.name));
  must(restored.length === 0, `${when}, the browser has restored ${restored}`);
}

async function tryForm(page, node, form) {
  const click = (button) => (typeof button === "string" ? press(page, button) : button(page));
  const isChange = (response) => response.request().method() !== "GET" && /\/roster\/v1\/(?!configs\/compare)/.test(response.url());
  const changes = [];
  page.on("response", (response) => isChange(response) && changes.push(response));
  page.on("dialog", (question) => question.accept());

  await form.arrange?.();
  const url = `${node.url}/console/${typeof form.page === "string" ? form.page : await form.page()}`;
  const open = async () => {
    await page.goto(url);
    if (await page.locator("#preview").count()) await page.locator(".plan").waitFor();
    if (form.opens) await click(form.opens);
  };

  if (form.fields) {
    await open();
    await enter(page, form.fields);
    await page.goto(`${node.url}/console/account`);
    await page.goBack();
    if (!form.keepsDraft) await checkPristine(page, "after Back");

    await open();
    await enter(page, form.fields);
    await page.reload();
    await checkPristine(page, "after a reload");

    // Default values either lead nowhere, or are the current ones and need no question.
    await open();
    await click(form.previews ?? form.sends);
    await page.locator(form.sendsDefaults ? ":is(output, #toast):text-is('Done')" : STOPPED).first().waitFor();
    must(form.sendsDefaults || !changes.some((response) => response.ok()), "the default values have made a change");
    changes.length = 0;
  }

  await open();
  await enter(page, form.fields);
  if (form.shows) await page.locator(".plan").getByText(form.shows).waitFor();
  if (form.previews) {
    await click(form.previews);
    await page.locator(form.state ? "#confirm[open]" : ":is(#confirm, #review)[open] .plan").waitFor();
  }
  await form.meanwhile();
  if (form.state) {
    const before = await form.state();
    await Promise.all([page.waitForResponse(isChange), click(form.sends)]);
    const after = await form.state();
    return must(after === before, `the colleague has left ${before}, but now it is ${after}`);
  }
  await click(form.sends);
  const outcome = form.addUp ? "#toast:text-matches('^Done')" : form.previews ? `${ERROR}, #confirm[open] .lines` : `${ERROR}, #confirm[open]`;
  await page.locator(outcome).first().waitFor();
  must(form.addUp || !changes.some((response) => response.ok()), "the colleague's change was overwritten");
  must(!form.remains || (await form.remains()), "the colleague's change is gone");
  must(changes.every((response) => response.url().includes("expectedPlan=")), "a request is not tied to its plan");
}

function checkCoverage(names) {
  const templates = readdirSync(TEMPLATES).map((name) => [name, readFileSync(new URL(name, TEMPLATES), "utf8")]);
  const same = (first, second, what) => {
    const unmatched = [...second];
    const missing = first.filter((entry) => !(unmatched.includes(entry) && unmatched.splice(unmatched.indexOf(entry), 1)));
    must(missing.length + unmatched.length === 0, `${what} without a case: [${missing}]; cases that are left over: [${unmatched}]`);
  };
  // A form names its endpoint once, apart from the method.
  const used = templates.flatMap(([name, text]) => (text.match(/(?<=endpoints::)\w+\b(?!\.method)/g) ?? []).map((endpoint) => `${name} ${endpoint}`));
  const covered = Object.entries(CASES_OF).flatMap(([name, all]) => all.map((one) => `${name} ${one.split(" ")[0]}`));
  same(used, [...covered, ...Object.keys(WITHOUT_CASE)], "forms");
  same(Object.values(CASES_OF).flat(), names, "names in CASES_OF");

  const unplanned = templates.filter(([, text]) => /data-without-plan|has_plan = false/.test(text)).map(([name]) => name);
  must(unplanned.sort().join() === WITHOUT_PLAN.join(), `these templates have forms without a plan: ${unplanned}`);
}

async function tryCases(browser, node, all) {
  await step("each form has a case", () => checkCoverage(Object.keys(all)));

  const sessions = new Map();
  for (const [name, form] of Object.entries(all)) {
    const target = form.on ?? node;
    if (!sessions.has(target)) {
      const page = await openPage(browser);
      if (target.hasUsers) await target.token().then(() => logInAs(page, target, "nacos", PASSWORD));
      sessions.set(target, await page.context().storageState());
      await page.context().close();
    }
    const page = await openPage(browser, { storageState: form.as ? undefined : sessions.get(target) });
    if (form.as) {
      await target.ask("POST", "/roster/v1/access/users", { user: form.as, password: PASSWORD });
      await logInAs(page, target, form.as, PASSWORD);
    }
    await step(`${name} overwrites nothing unseen`, () => tryForm(page, target, form));
    await page.context().close();
  }
}

export async function tryEveryForm(browser, program) {
  const node = await RosterNode.start(program, ["--port", "0", "--oidc-issuer", ISSUER, "--oidc-roles", "platform=ROLE_ADMIN"]);
  const source = await RosterNode.start(program);
  const withoutUsers = await RosterNode.start(program, undefined, "off", false);
  const members = await RosterNode.startCluster(program);
  try {
    await source.token();
    await tryCases(browser, node, cases(node, source, withoutUsers, members));
  } finally {
    for (const started of [node, source, withoutUsers, ...members]) started.stop();
  }
}
