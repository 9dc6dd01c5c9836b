// Asks the built book what users ask, with the index, the library and the options of its search box.
//
//     node tests/system/book/search.mjs target/book
//
// If a search fails, put the user's words into the title or the text of the right page. Do not reword the question.

import { readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { createContext, runInContext } from "node:vm";

// People seldom look beyond the first few results.
const RESULTS = 3;

// Each search, followed by the pages that answer it.
const QUESTIONS = [
  ["how do I set up a high availability cluster", "guides/deploy"],
  ["what should I check before going to production", "guides/production"],
  ["I forgot the admin password", "guides/authentication"],
  ["how do I fix a split brain", "guides/recover"],
  ["graceful shutdown of my app without losing requests", "guides/drain"],
  ["how to enable mTLS", "guides/tls"],
  ["disaster recovery after losing all servers", "guides/backup"],
  ["my service does not show up", "guides/troubleshooting"],
  ["canary release of a config", "guides/configs"],
  ["how to switch from Nacos without downtime", "guides/migrate"],
];
const TERMS = [
  ["audit log", "guides/authentication"],
  ["RBAC", "guides/authentication"],
  ["SSO", "guides/single-sign-on"],
  ["encryption at rest", "guides/encryption"],
  ["load balancer", "guides/proxy"],
  ["Helm chart", "guides/kubernetes"],
  ["rolling upgrade", "guides/upgrade"],
  ["scale out", "guides/members"],
  ["multi-datacenter", "guides/sites"],
  ["GitOps", "guides/configs"],
  ["rate limit", "concepts/overload", "faq"],
  ["multi-tenancy", "concepts/data-model", "faq"],
];

// Returns a function that lists the first results of a search, as `page.html#section`.
function openSearch(book) {
  const browser = createContext({ search: {} });
  runInContext("window = this", browser);
  for (const prefix of ["elasticlunr", "searchindex"]) {
    const file = readdirSync(book).find((name) => name.startsWith(prefix) && name.endsWith(".js"));
    if (!file) throw new Error(`${book} has no ${prefix}*.js`);
    runInContext(readFileSync(join(book, file), "utf8"), browser);
  }

  const { index, search_options: options, doc_urls: urls } = browser.search;
  const loaded = browser.elasticlunr.Index.load(index);
  return (words) => loaded.search(words, options).slice(0, RESULTS).map(({ ref }) => urls[ref]);
}

const search = openSearch(process.argv[2]);
for (const [words, ...pages] of [...QUESTIONS, ...TERMS]) {
  const results = search(words);
  const index = results.findIndex((url) => pages.includes(url.split(".html")[0]));
  if (index >= 0) {
    console.log(`passed: "${words}" finds ${results[index]} as result ${index + 1}`);
  } else {
    console.log(`failed: "${words}" must find ${pages.join(" or ")}, but finds [${results.join(", ")}]`);
    process.exitCode = 1;
  }
}
