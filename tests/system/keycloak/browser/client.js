// A person with Chromium. Each line of the input is a step as JSON: its name and its arguments.
// The answer has the text of the resulting page. A picture of it goes to the current directory.
import { createInterface } from "node:readline";
import { chromium } from "playwright-core";

// Chromium calls its maker even without background networking, so it may resolve no name.
const args = [
  "--disable-quic",
  "--disable-background-networking",
  "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
];
const browser = await chromium.launch({ executablePath: process.argv[2], args });
const page = await browser.newPage();
page.setDefaultTimeout(120_000);

const steps = {
  open: (url) => page.goto(url),
  async press(name) {
    const options = { name, exact: true };
    const control = page.getByRole("button", options).or(page.getByRole("link", options));
    await Promise.all([page.waitForEvent("load"), control.click()]);
  },
  async signIn(user, password) {
    await page.locator("#username").fill(user);
    await page.locator("#password").fill(password);
    await steps.press("Sign In");
  },
};

let pictures = 0;
for await (const line of createInterface(process.stdin)) {
  const [name, ...values] = JSON.parse(line);
  await steps[name](...values);
  await page.screenshot({ path: `${++pictures}.png` });
  console.log("PAGE", JSON.stringify(await page.locator("body").innerText()));
}
await browser.close();
