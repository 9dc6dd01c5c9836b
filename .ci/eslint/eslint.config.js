// The rules for JavaScript. Paths are relative to the root of the repository, where `.ci/lint-javascript` runs ESLint.

import js from "@eslint/js";
import globals from "globals";

/** The files that are older than this check. Do not add to this list. */
const EXEMPT = [
  "src/console/assets/{charts,editor,forms,live,session}.js",
  "tests/system/book/search.mjs",
  "tests/system/clients/node/client.js",
  "tests/system/console/{audit,client,cluster,daily,dubbo,incidents,maintenance,nginx,node,origins,plans}.js",
  "tests/system/console/{proxy,rotation,sign-on,speed,status,steps,temporary-state,walk,wrong-names}.js",
  "tests/system/discovery/dns/client.mjs",
  "tests/system/discovery/xds/node/client.js",
  "tests/system/keycloak/browser/client.js",
];

export default [
  { ignores: ["src/console/vendor/", ...EXEMPT] },
  js.configs.recommended,
  { ignores: ["src/"], languageOptions: { globals: globals.nodeBuiltin } },
  // The browser tests have functions that run in the page.
  { files: ["src/**", "tests/system/console/**"], languageOptions: { globals: globals.browser } },
];
