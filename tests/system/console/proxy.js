// The console behind nginx, over plain HTTP and by a host name. There the browser sends no `Sec-Fetch-*` headers.

import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { PROXY_LOGIN, startNginx } from "./nginx.js";
import { freePort, PASSWORD, RosterNode } from "./node.js";
import { inspect, must, openPage, press, step } from "./steps.js";

const HOST = "registry.test";
const SETUPS = [
  { name: "default", context: "/nacos", auth: "on", hasProxyLogin: true },
  { name: "open", context: "/registry/nacos", auth: "off" },
  { name: "root", context: "", auth: "on" },
];

async function logIn(page, password) {
  await page.getByLabel("User name").fill("nacos");
  await page.getByLabel("Password").fill(password);
  await press(page, "Log in");
}

/** Deletes first, because Chromium would copy the colors of the replaced text into an inline style, which the policy blocks. */
async function replaceText(page, text) {
  await page.locator(".cm-content").press("Control+a");
  await page.keyboard.press("Delete");
  await page.keyboard.insertText(text);
}

async function downloaded(page, click) {
  const [download] = await Promise.all([page.waitForEvent("download"), click()]);
  return readFileSync(await download.path());
}

/** Posts a form in each way that a page at `origin` has. That page shares the cookies of `page`. */
async function forge(page, origin, url, fields) {
  const forger = await page.context().newPage();
  await forger.goto(origin);
  await forger.evaluate(async ([url, fields]) => {
    const request = { method: "POST", credentials: "include", body: new URLSearchParams(fields), headers: { "roster-console": "1" } };
    for (const mode of ["cors", "no-cors"]) {
      for (const referrerPolicy of ["unsafe-url", "no-referrer"]) await fetch(url, { ...request, mode, referrerPolicy }).catch(() => {});
    }
    const inputs = Object.entries(fields).map(([name, value]) => `<input name="${name}" value="${value}">`);
    document.body.innerHTML = `<form method="post" action="${url}">${inputs.join("")}<button>Win</button></form>`;
  }, [url, fields]);
  const answered = forger.waitForResponse((response) => response.request().isNavigationRequest());
  const [response] = await Promise.all([answered, forger.waitForEvent("load"), press(forger, "Win")]);
  must(response.status() === 403, `${url}: status ${response.status()}`);
  await forger.close();
}

async function useConsole(page, node, base, otherPort, pictures, { name, context, auth }) {
  const check = (title, act) => step(`behind nginx at ${context}/, auth ${auth}: ${title}`, act);
  const open = (link) => page.locator("nav.sections").getByRole("link", { name: link, exact: true }).click();
  const sessions = async () => (await page.context().cookies()).filter(({ name }) => name === "roster-session");
  const lost = [];
  page.on("response", (response) => response.status() === 404 && lost.push(response.url()));

  await check("the address of Nacos' console answers", async () => {
    const response = await page.goto(base);
    must(response.status() === 200 && page.url() === `${base}/`, `status ${response.status()} at ${page.url()}`);
    must(!("sec-fetch-site" in (await response.request().allHeaders())), "the browser trusts this host");
  });
  if (auth === "on") {
    await check("a page at another port cannot log in", async () => {
      await forge(page, otherPort, `${base}/console/login`, { username: "nacos", password: PASSWORD });
      must((await sessions()).length === 0, "it has logged in");
    });
    await check("logs in", async () => {
      await logIn(page, "wrong");
      await page.getByRole("alert").waitFor();
      await inspect(page, join(pictures, `proxy-${name}-login.png`));
      await logIn(page, PASSWORD);
      await page.getByRole("heading", { name: "Overview" }).waitFor();
      must((await sessions())[0].path === (context || "/"), "other applications of the host get the cookie");
    });
  }
  await check("a page at another port changes nothing", async () => {
    await forge(page, otherPort, `${base}/v1/ns/service`, { serviceName: "forged" });
    await forge(page, otherPort, `${base}/console/logout`, {});
    must(!JSON.stringify(await node.get("/services")).includes("forged"), "it has created a service");
  });
  await check("the watch updates a page", async () => {
    // Without timers, only the watch can refresh the page.
    await page.addInitScript(() => (window.setInterval = () => {}));
    await open("Services");
    await page.getByRole("link", { name: "orders", exact: true }).click();
    for (const ip of ["10.0.0.2", "10.0.0.3"]) {
      await node.register("orders", ip, 8080);
      await page.getByRole("rowheader", { name: `${ip}:8080` }).waitFor();
    }
    await inspect(page, join(pictures, `proxy-${name}-service.png`));
  });
  await check("checks, reviews and publishes a config", async () => {
    await open("Configurations");
    await page.getByRole("link", { name: "orders.yaml" }).click();
    await replaceText(page, "port: [");
    await page.locator("#syntax:not(:empty)").waitFor();
    await replaceText(page, "port: 81");
    await page.locator("#config button.primary").click();
    await Promise.all([page.waitForEvent("load"), page.locator("#review button.primary").click()]);
    must((await node.get("/configs/content", { dataId: "orders.yaml" })).content === "port: 81", "it is not published");
  });
  await check("downloads an export and a backup", async () => {
    await open("Configurations");
    await page.locator("tbody [type=checkbox]").check();
    must((await downloaded(page, () => press(page, "Export"))).includes("orders.yaml"), "the export lacks the config");
    await open("Cluster");
    await page.waitForLoadState();
    must((await downloaded(page, () => page.locator("a[download]").click())).length > 100, "the backup is empty");
  });
  await check("changes the language", async () => {
    await page.getByRole("link", { name: "中文" }).click();
    await page.getByRole("link", { name: "English" }).click();
    await page.waitForLoadState();
  });
  if (auth === "on") {
    await check("logs out, and another tab notices", async () => {
      const tab = await page.context().newPage();
      await tab.goto(`${base}/`);
      await press(page, "Log out");
      await page.getByLabel("User name").waitFor();
      must((await sessions()).length === 0, "the cookie stays");
      await tab.getByLabel("User name").waitFor();
    });
  }
  await check("nothing was missing", async () => must(lost.length === 0, lost.join("\n")));
}

export async function useThroughProxy(browser, program, pictures) {
  const site = createServer((_, response) => response.setHeader("content-type", "text/html").end("<p>Another application"));
  await once(site.listen(0, "127.0.0.1").unref(), "listening");
  const otherPort = `http://${HOST}:${site.address().port}`;

  for (const setup of SETUPS) {
    const location = setup.context || "/";
    // Even a site that may call the API cannot use the session.
    const cors = setup.auth === "on" ? ["--cors-origins", otherPort] : [];
    const node = await RosterNode.start(program, ["--port", "0", "--context-path", location, ...cors], setup.auth);
    let stopNginx;
    try {
      const port = await freePort();
      stopNginx = await startNginx(port, location, node, setup.hasProxyLogin);
      await node.register("orders", "10.0.0.1", 8080);
      await node.ask("POST", "/roster/v1/configs/content", { dataId: "orders.yaml", content: "port: 80" });
      const page = await openPage(browser, setup.hasProxyLogin ? { httpCredentials: PROXY_LOGIN } : {});
      await useConsole(page, node, `http://${HOST}:${port}${setup.context}`, otherPort, pictures, setup);
      await page.context().close();
    } finally {
      stopNginx?.();
      node.stop();
    }
  }
  site.close();
}
