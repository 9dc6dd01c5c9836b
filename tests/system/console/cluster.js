// Somebody watches the page Cluster while a node is killed.

import { join } from "node:path";
import { NacosClient } from "./client.js";
import { PASSWORD, RosterNode } from "./node.js";
import { DESKTOP, inspect, logInAs, must, openPage, PHONE, press, step, TABLET } from "./steps.js";

const CLIENTS_PER_NODE = 20;

/** A provider that does what the SDKs do when their node dies: it connects to another one, and registers again. */
async function provide(nodes, number) {
  const register = async (node) => {
    const client = await NacosClient.connect(node, "orders");
    await client.register(`shop-${number % 5}`, `10.0.0.${number + 1}`, 8080);
    return client;
  };
  const client = await register(nodes[number % 3]);
  client.socket.on("close", () => {
    const living = nodes.filter((node) => !node.child.killed);
    if (living.length === 2) register(living[number % 2]).catch(() => {});
  });
}

export async function watchCluster(browser, program, pictures) {
  const nodes = await RosterNode.startCluster(program);
  const page = await openPage(browser);
  const address = (node) => node.url.slice("http://".length);
  const row = (node) => page.getByRole("row", { name: address(node) }).filter({ has: page.getByRole("rowheader", { name: address(node) }) });
  const figure = (label, value) => page.locator(".facts > div", { hasText: label }).getByText(value, { exact: true }).waitFor({ timeout: 60_000 });
  const clients = (node, count) => page.locator(`.node[data-key="${address(node)}"] .count`).getByText(String(count), { exact: true }).waitFor();
  const edges = (color) => page.locator(`.topology .edge.${color}`).count();
  const all = 3 * CLIENTS_PER_NODE;
  try {
    await step("sees the leader, who reaches whom, and the figures of each node", async () => {
      await Promise.all(nodes.map((node) => node.token()));
      for (let number = 0; number < all; number++) await provide(nodes, number);
      await logInAs(page, nodes[0], "nacos", PASSWORD);
      await page.getByRole("link", { name: "Cluster", exact: true }).click();
      await figure("Instances on each node", String(all));
      for (const node of nodes) await clients(node, CLIENTS_PER_NODE);
      must((await edges("good")) === 3 && (await page.locator(".node.leader").count()) === 1, "three lines and one leader");
      must(/\d+\.\d+\.\d+\S*\s+20\s+60\s+\d+ MiB\s+\d+ %\s+[\d.]+\s+\d+/.test(await row(nodes[1]).innerText()), await row(nodes[1]).innerText());
      await inspect(page, join(pictures, "cluster-healthy.png"));
    });
    await step("moves the leadership", async () => {
      const button = page.getByRole("button", { name: `Make leader: ${address(nodes[2])}` });
      if (await button.count()) {
        await button.click();
        await press(page, "Confirm");
      }
      await figure("Leader", address(nodes[2]));
    });
    await step("watches the clients of a killed leader move, while the lists stay complete", async () => {
      await page.evaluate(() => {
        const count = () => Number([...document.querySelectorAll(".facts dd")].at(-1).textContent.split(" ")[0]);
        window.counts = [];
        document.addEventListener("refreshed", () => window.counts.push(count()));
      });
      nodes[2].stop();
      await row(nodes[2]).getByText("Down", { exact: true }).waitFor({ timeout: 60_000 });
      for (const node of nodes.slice(0, 2)) await clients(node, all / 2);
      await figure("Healthy nodes", "2 / 3");
      await figure("Instances on each node", String(all));
      await page.locator(".node.leader.good").waitFor();
      must((await edges("good")) === 1 && (await edges("bad")) === 2, "the lines of the killed node are broken");
      const counts = await page.evaluate(() => window.counts);
      must(counts.length > 0 && counts.every((count) => count === all), `the instances that the page showed: ${counts}`);
      for (const [size, viewport] of Object.entries({ phone: PHONE, tablet: TABLET, desktop: DESKTOP })) {
        await page.setViewportSize(viewport);
        await inspect(page, join(pictures, `cluster-killed-${size}.png`));
      }
    });
    await step("is warned of a backup without a quorum, and only then", async () => {
      const download = () => page.getByRole("link", { name: "Download a backup" }).click();
      await download();
      await page.locator("#toast").getByText("Done").waitFor();
      nodes[1].stop();
      await page.getByText("Read-only: no quorum").waitFor({ timeout: 60_000 });
      await download();
      await page.locator("#toast.bad").getByText("may be missing acknowledged changes").waitFor({ timeout: 60_000 });
    });
  } finally {
    nodes.forEach((node) => node.stop());
  }
}
