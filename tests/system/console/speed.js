// Compares how long each page takes with two builds of Roster that have the same data. They are asked in turn.

import { RosterNode } from "./node.js";
import { openPage } from "./steps.js";

const median = (all) => all.toSorted((a, b) => a - b)[all.length >> 1];

/** The milliseconds until the node has sent the whole page. `undefined` if this build has no such page. */
async function responseTime({ node }, path) {
  const headers = { cookie: `roster-session=${await node.token()}` };
  const begin = performance.now();
  const response = await fetch(node.urlOf(path), { headers });
  await response.text();
  return response.ok ? performance.now() - begin : undefined;
}

/** The milliseconds from a click on a link until the browser has run the scripts and shown the page, with its assets in the cache. */
async function browserTime({ node, page }, path) {
  await page.goto(node.urlOf(path));
  const time = await page.evaluate(() => new Promise((resolve) => {
    const done = (list) => resolve(Math.max(list.getEntries()[0].startTime, performance.getEntriesByType("navigation")[0].domContentLoadedEventEnd));
    new PerformanceObserver(done).observe({ type: "paint", buffered: true });
  }));
  // A page that stays open would refresh itself while the other one is measured.
  await page.goto("about:blank");
  return time;
}

export async function compareSpeed(browser, baseline, program, services, pages) {
  const sides = [];
  try {
    for (const build of [baseline, program]) {
      const side = { node: await RosterNode.start(build), page: await openPage(browser) };
      sides.push(side);
      await side.node.fill(services);
      await side.page.context().addCookies([{ name: "roster-session", value: await side.node.token(), url: side.node.url }]);
    }
    const rows = {};
    for (const [name, path] of Object.entries(pages)) {
      if ((await responseTime(sides[0], path)) === undefined) continue;
      rows[name] = {};
      for (const [what, measure, rounds] of [["node", responseTime, 101], ["browser", browserTime, 11]]) {
        const times = [[], []];
        for (let round = 0; round < rounds; round++) {
          for (const [place, side] of sides.entries()) times[place].push(await measure(side, path));
        }
        const [before, now] = times.map(median);
        rows[name][`${what}: ms before, ms now, ratio`] = [before, now, now / before].map((number) => Number(number.toFixed(2)));
      }
    }
    console.table(rows);
  } finally {
    sides.forEach(({ node }) => node.stop());
  }
}
