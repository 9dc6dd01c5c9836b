// Steps that print whether they worked, and checks that all of them use.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

const AXE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
export const DESKTOP = { width: 1280, height: 800 };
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
export async function barriers(page) {
  // The policy of the console allows no other scripts. Playwright runs this one beside the page.
  const found = await page.evaluate(`${AXE}; axe.run(document, { resultTypes: ["violations"] })`);
  return found.violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => node.html).join("\n    ")}`);
}

/** Takes a picture of the page, which must fit the screen and have no barriers. */
export async function inspect(page, path, fullPage = false) {
  await page.screenshot({ path, fullPage });
  const found = await barriers(page);
  must(found.length === 0, found.join("\n"));
  const overflow = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
  must(overflow <= 0, `the page is ${overflow} pixels too wide`);
}

export async function logInAs(page, node, user, password) {
  await page.goto(`${node.url}/console/`);
  await page.getByLabel("User name").fill(user);
  await page.getByLabel("Password").fill(password);
  await page.getByRole("button", { name: "Log in" }).click();
  await page.getByRole("button", { name: "Log out" }).waitFor();
  await page.waitForLoadState();
}

export function finish() {
  console.log(`${passed} passed, ${failed} failed`);
  process.exitCode = failed ? 1 : 0;
}
