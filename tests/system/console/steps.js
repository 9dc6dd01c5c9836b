// Steps that print whether they worked, and checks that all of them use.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

const AXE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
export const DESKTOP = { width: 1440, height: 900 };
export const TABLET = { width: 768, height: 1024 };
export const PHONE = { width: 390, height: 780 };

let [passed, failed] = [0, 0];

export async function step(name, act) {
  const begin = Date.now();
  try {
    await act();
    passed++;
    console.log(`passed  ${((Date.now() - begin) / 1000).toFixed(1)} s  ${name}`);
  } catch (error) {
    failed++;
    console.log(`failed  ${name}\n${error.stack}`);
  }
}

export function must(holds, message) {
  if (!holds) throw new Error(message);
}

/** Barriers on a page for people who see or move differently. */
async function barriers(page) {
  // The policy of the console allows no other scripts. Playwright runs this one beside the page.
  const found = await page.evaluate(`${AXE}; axe.run(document, { resultTypes: ["violations"] })`);
  return found.violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => node.html).join("\n    ")}`);
}

/** Errors of scripts, and whatever the content security policy has blocked, on all pages that `openPage` has opened. */
export const scriptErrors = [];

/** Opens a page in a browser context of its own. */
export async function openPage(browser, options = {}) {
  const page = await (await browser.newContext({ locale: "en-GB", viewport: DESKTOP, ...options })).newPage();
  page.setDefaultTimeout(20_000);
  page.on("pageerror", (error) => scriptErrors.push(error.stack));
  page.on("console", (message) => /Content Security Policy/.test(message.text()) && scriptErrors.push(`${page.url()}: ${message.text().slice(0, 200)}`));
  return page;
}

/** Clicks the button with exactly this name. While a dialog is open, only its buttons count. */
export async function press(page, name) {
  const dialog = page.locator("dialog[open]").last();
  await ((await dialog.count()) ? dialog : page).getByRole("button", { name, exact: true }).click();
}

/** Fills in the fields of the open dialog, by their labels, and sends it with the button `submit`. */
export async function fillDialog(page, fields, submit) {
  for (const [label, value] of Object.entries(fields)) await page.getByRole("dialog").getByLabel(label, { exact: true }).fill(value);
  await press(page, submit);
}

/** Waits until the console asks about a preview with this text, and answers with `button`. */
export async function confirmPreview(page, text, button = "Confirm") {
  const question = page.locator("#confirm[open]");
  await question.getByText(text).first().waitFor();
  await question.getByRole("button", { name: button, exact: true }).click();
}

export async function accessible(page) {
  const found = await barriers(page);
  must(found.length === 0, found.join("\n"));
}

/** Takes a picture of the page, which must fit the screen and have no barriers. */
export async function inspect(page, path, fullPage = false) {
  await page.screenshot({ path, fullPage });
  await accessible(page);
  const overflow = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
  must(overflow <= 0, `the page is ${overflow} pixels too wide`);
}

export async function logInAs(page, node, user, password) {
  await page.goto(`${node.url}/console/`);
  await page.locator("[name=username]").fill(user);
  await page.locator("[name=password]").fill(password);
  await page.keyboard.press("Enter");
  await page.locator("nav.sections").waitFor();
  await page.waitForLoadState();
}

export function finish() {
  console.log(`${passed} passed, ${failed} failed`);
  process.exitCode = failed ? 1 : 0;
}
