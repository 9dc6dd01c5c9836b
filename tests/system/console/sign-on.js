// People and programs sign in at a real OpenID Connect provider, npm's oidc-provider, which runs in this process.

import { execFile, spawn } from "node:child_process";
import { generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import Provider from "oidc-provider";
import { NacosClient } from "./client.js";
import { startNginx } from "./nginx.js";
import { freePort, PASSWORD, RosterNode } from "./node.js";
import { inspect, logInAs, must, openPage, press, step } from "./steps.js";

const SECRET = "a secret with = and &";
const GROUPS = { ann: ["platform"], nacos: ["shop-team"], guest: ["visitors"] };
const encoded = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");

class IdentityProvider {
  /** Changes the next ID token. It gets the claims, and returns the new token. */
  changeToken;
  /** Changes the next URL to which the browser is sent back. */
  changeCallback;
  isDown = true;

  async listen() {
    this.server = createServer((request, response) => (this.isDown ? request.socket.destroy() : this.handle(request, response)));
    await once(this.server.listen(0, "127.0.0.1"), "listening");
    this.url = `http://127.0.0.1:${this.server.address().port}`;
  }

  /** Begins to answer, with a new key of this type. */
  start(callback, type, alg) {
    this.key = generateKeyPairSync(type, { modulusLength: 2048, namedCurve: "P-256" }).privateKey;
    this.header = { alg, kid: randomUUID() };
    const client = { client_secret: SECRET, id_token_signed_response_alg: alg };
    const provider = new Provider(this.url, {
      clients: [
        { ...client, client_id: "roster", redirect_uris: [callback], grant_types: ["authorization_code", "urn:ietf:params:oauth:grant-type:device_code"] },
        { ...client, client_id: "orders-job", response_types: [], grant_types: ["client_credentials"] },
      ],
      jwks: { keys: [{ ...this.key.export({ format: "jwk" }), ...this.header }] },
      cookies: { keys: [SECRET] },
      pkce: { required: () => true },
      claims: { openid: ["sub"], groups: ["groups"] },
      findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, groups: GROUPS[sub] }) }),
      extraTokenClaims: (_, token) => (token.kind === "ClientCredentials" ? { groups: ["shop-team"] } : undefined),
      ttl: Object.fromEntries(["AccessToken", "ClientCredentials", "DeviceCode", "Grant", "IdToken", "Interaction", "Session"].map((kind) => [kind, 600])),
      features: {
        deviceFlow: { enabled: true },
        clientCredentials: { enabled: true },
        resourceIndicators: { getResourceServerInfo: () => ({ scope: "", audience: "roster", accessTokenFormat: "jwt", jwt: { sign: { alg } } }) },
      },
    });
    provider.use(async (context, next) => {
      await next();
      if (context.body?.id_token && this.changeToken) {
        context.body.id_token = this.changeToken(JSON.parse(Buffer.from(context.body.id_token.split(".")[1], "base64url")));
        this.changeToken = undefined;
      }
      if (context.response.get("location")?.startsWith(callback) && this.changeCallback) {
        const url = new URL(context.response.get("location"));
        this.changeCallback(url);
        context.set("location", url.href);
        this.changeCallback = undefined;
      }
    });
    this.handle = provider.callback();
    this.isDown = false;
  }

  sign(claims) {
    const signed = `${encoded(this.header)}.${encoded(claims)}`;
    return `${signed}.${sign("sha256", Buffer.from(signed), { key: this.key, dsaEncoding: "ieee-p1363" }).toString("base64url")}`;
  }

  /** The token that a program gets for its client credentials. */
  async programToken() {
    const authorization = `Basic ${btoa(`orders-job:${encodeURIComponent(SECRET)}`)}`;
    const body = new URLSearchParams({ grant_type: "client_credentials", resource: "urn:roster" });
    return (await (await fetch(`${this.url}/token`, { method: "POST", headers: { authorization }, body })).json()).access_token;
  }
}

/** Logs in and consents on the pages of the provider. */
async function confirm(page, person) {
  await page.locator("[name=login]").fill(person);
  await page.locator("[name=password]").fill("any");
  await press(page, "Sign-in");
  await press(page, "Continue");
}

export async function signOnThroughProxy(browser, program) {
  const provider = new IdentityProvider();
  await provider.listen();
  const port = await freePort();
  const base = `http://127.0.0.1:${port}/nacos`;
  provider.start(`${base}/console/login/callback`, "ec", "ES256");
  const node = await RosterNode.start(program, [
    ...["--port", "0", "--oidc-issuer", provider.url, "--oidc-client-secret", SECRET, "--oidc-console-url", `${base}/console/`],
    ...["--oidc-scopes", "groups", "--oidc-roles", "platform=ROLE_ADMIN"],
  ]);
  let stopNginx;
  await step("behind nginx at /nacos/: signs in at a provider, and gets the page of the link", async () => {
    stopNginx = await startNginx(port, "/nacos", node);
    const page = await openPage(browser);
    await page.goto(`${base}/console/users`);
    await page.getByRole("link", { name: "Sign in with single sign-on" }).click();
    await confirm(page, "ann");
    await page.getByRole("cell", { name: "groups=platform" }).waitFor();
  });
  stopNginx?.();
  node.stop();
  provider.server.close().closeAllConnections();
}

export async function signOn(browser, program, pictures) {
  const provider = new IdentityProvider();
  await provider.listen();
  const nodes = await RosterNode.startCluster(program, (first) => [
    ...["--oidc-issuer", provider.url, "--oidc-client-secret", SECRET, "--oidc-console-url", `http://${first}`],
    ...["--oidc-scopes", "groups", "--oidc-roles", "platform=ROLE_ADMIN,shop-team=shop"],
  ]);
  const [node, other] = nodes;
  const callback = `${node.url}/console/login/callback`;
  const home = mkdtempSync(join(tmpdir(), "roster-home-"));
  const open = async (path) => {
    const page = await openPage(browser);
    await page.goto(node.url + path);
    return page;
  };
  const begin = (page) => page.getByRole("link", { name: "Sign in with single sign-on" }).click();
  const signIn = async (person, path = "/console/") => {
    const page = await open(path);
    await begin(page);
    await confirm(page, person);
    return page;
  };
  const isRejected = async (page, reason) => {
    await page.getByRole("alert").getByText(reason).waitFor();
    await page.goto(`${node.url}/console/services`);
    await page.getByLabel("User name").waitFor();
    await page.context().close();
  };
  let ann;
  try {
    await step("nodes start while the provider is down, and a local user logs in", async () => {
      await Promise.all(nodes.map((node) => node.token()));
      await node.ask("POST", "/roster/v1/access/permissions", { role: "shop", resource: "public:*:*", action: "rw" });
      const page = await open("/console/");
      await inspect(page, join(pictures, "single-sign-on.png"));
      await begin(page);
      await page.getByRole("alert").getByText("provider is unavailable").waitFor();
      await logInAs(page, node, "nacos", PASSWORD);
      await page.context().close();
    });
    provider.start(callback, "rsa", "RS256");
    await step("an admin by her group signs in, and gets the page of the link", async () => {
      ann = await signIn("ann", "/console/users");
      await ann.getByRole("cell", { name: "groups=shop-team" }).waitFor();
      await ann.goto(`${node.url}/console/account`);
      await ann.getByRole("heading", { name: `${provider.url}#ann` }).waitFor();
      await inspect(ann, join(pictures, "external-account.png"));
    });
    await step("the callback arrives at another node; the person is not the local user of that name", async () => {
      provider.changeCallback = (url) => (url.host = new URL(other.url).host);
      const page = await signIn("nacos", "/console/account");
      await page.getByRole("heading", { name: `${provider.url}#nacos` }).waitFor();
      must(page.url().startsWith(other.url), page.url());
      must((await page.goto(`${node.url}/console/users`)).status() === 403, "it may manage users");
      const cookies = await page.context().cookies();
      await press(page, "Log out");
      await page.getByLabel("User name").waitFor();
      await page.context().addCookies(cookies);
      await page.goto(`${node.url}/console/services`);
      await page.getByLabel("User name").waitFor();
      await page.context().close();
    });
    await step("a person without a mapped role is rejected", async () => isRejected(await signIn("guest"), "has no role in Roster"));
    for (const [fault, reason, change] of [
      ["a wrong issuer", "Its issuer is not", (claims) => provider.sign({ ...claims, iss: "https://other.example" })],
      ["a wrong audience", "Its audience is not", (claims) => provider.sign({ ...claims, aud: "other" })],
      ["a wrong nonce", "wrong nonce", (claims) => provider.sign({ ...claims, nonce: "other" })],
      ["an end in the past", "token expired", (claims) => provider.sign({ ...claims, exp: claims.iat - 1 })],
      ["no signature", "not a JWT that the provider has signed", (claims) => `${encoded({ alg: "none" })}.${encoded(claims)}.`],
    ]) {
      provider.changeToken = change;
      await step(`an ID token with ${fault} is rejected`, async () => isRejected(await signIn("ann"), reason));
    }
    await step("a wrong state is rejected", async () => {
      provider.changeCallback = (url) => url.searchParams.set("state", "other");
      await isRejected(await signIn("ann"), "wrong state");
    });
    await step("a foreign return address is rejected", async () => isRejected(await open("/console/login/provider?to=https://other.example/"), "another site"));
    await step("a program logs in with a token of the provider as its password, and registers", async () => {
      const body = new URLSearchParams({ username: "any", password: await provider.programToken() });
      const login = await (await fetch(`${other.url}/nacos/v1/auth/users/login`, { method: "POST", body })).json();
      const client = await NacosClient.connect({ grpcPort: other.grpcPort, token: () => login.accessToken }, "orders");
      await client.register("orders", "10.0.0.1", 8080);
      client.kill();
    });
    await step("roster login uses the device flow, and the audit log names issuer and subject", async () => {
      const env = { HOME: home, ROSTER_SERVER: new URL(other.url).host };
      const login = spawn(program, ["login"], { env, timeout: 120_000 });
      const ended = once(login, "exit");
      const [line] = await once(createInterface(login.stderr), "line");
      const page = await openPage(browser);
      await page.goto(line.match(/http\S+/)[0]);
      await press(page, "Continue");
      await confirm(page, "ann");
      must((await ended)[0] === 0, "the login has failed");
      const roster = async (...words) => (await promisify(execFile)(program, words, { env })).stdout;
      await roster("user", "add", "bob");
      const audit = await roster("audit", "--operation", "createUser");
      must(audit.includes(`${provider.url}#ann`), audit);
      await roster("logout");
    });
    await step("an admin revokes a person at another node, and restores the person", async () => {
      const identity = `${provider.url}#nacos`;
      const page = await signIn("nacos", "/console/services");
      await page.locator("nav.sections").waitFor();
      await ann.goto(`${nodes[2].url}/console/users`);
      await press(ann, `Revoke ${identity}`);
      await press(ann, "Confirm");
      await ann.getByRole("cell", { name: "Revoked", exact: true }).waitFor();
      await inspect(ann, join(pictures, "external-identities.png"));
      await isRejected(await signIn("nacos"), "has revoked");
      await page.goto(`${node.url}/console/services`);
      await page.getByLabel("User name").waitFor();
      await page.context().close();
      await press(ann, `Restore ${identity}`);
      await ann.getByRole("button", { name: `Revoke ${identity}` }).waitFor();
      await (await signIn("nacos")).locator("nav.sections").waitFor();
    });
    await step("a person signs in after the provider has replaced its key", async () => {
      provider.start(callback, "ec", "ES256");
      await (await signIn("ann")).locator("nav.sections").waitFor();
    });
    await step("a session continues while the provider is down", async () => {
      provider.isDown = true;
      await ann.goto(`${other.url}/console/users`);
      await ann.getByRole("rowheader", { name: "bob" }).waitFor();
    });
  } finally {
    for (const node of nodes) node.stop();
    provider.server.close().closeAllConnections();
    rmSync(home, { recursive: true });
  }
}
