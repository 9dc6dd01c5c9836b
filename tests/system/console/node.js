// A node in its own process, with services, subscribers and a config, and requests to its API.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

export const PASSWORD = "a long password";
/** Requests come from a client of Nacos 1, so that it can subscribe with them. */
const AGENT = "Nacos-Java-Client:v1.4.8";
const ORDERS = `server:
  port: 8080
spring:
  datasource:
    url: jdbc:mysql://ledger:3306/orders
    hikari:
      maximum-pool-size: 20
  kafka:
    bootstrap-servers: [kafka-1:9092, kafka-2:9092]
# Calls of other services
payments:
  timeout: 5s
  retries: 2
features:
  express-checkout: false
`;
const CONFIGS = [
  ["orders.yaml", ORDERS, "Settings of orders"],
  ["orders.yaml", ORDERS.replace("8080", "8081").replace("checkout: false", "checkout: true"), "Settings of orders"],
  ["gateway-routes.json", '[{ "id": "orders", "uri": "lb://orders" }]', "Routes of the gateway"],
  ["logging.properties", "logging.level.root=info\n", "Shared by all applications"],
];
const READY = /is ready: (\S+) for HTTP.*:(\d+) for gRPC/;

const isFree = (port) => new Promise((resolve) => {
  const server = createServer().on("error", () => resolve(false));
  server.listen(port, "127.0.0.1", () => server.close(() => resolve(true)));
});

let lastPort = 10_000 + (process.pid % 800) * 20;

/** A main port that is free, together with its ports for gRPC and for other nodes. */
export async function freePort() {
  for (;;) {
    const port = (lastPort += 3);
    if ((await Promise.all([0, 1000, 1001].map((offset) => isFree(port + offset)))).every(Boolean)) return port;
  }
}

export class RosterNode {
  /** Starts a node, and waits until it is ready. `settings` replace the free port. */
  static async start(program, settings = ["--port", "0"], auth = "on", hasUsers = true) {
    const data = mkdtempSync(join(tmpdir(), "roster-console-"));
    const env = { ...process.env, ROSTER_PROBE_TARGETS: "loopback", ROSTER_PEER_SECRET: PASSWORD.repeat(3) };
    if (hasUsers) env.ROSTER_ADMIN_PASSWORD = PASSWORD;
    const launch = () => spawn(program, ["server", ...settings, "--data", data, "--auth", auth], { env, stdio: ["ignore", "ignore", "pipe"] });
    const node = Object.assign(new RosterNode(), { data, launch, hasUsers });
    await node.run();
    return node;
  }

  async run() {
    this.child = this.launch();
    this.url = undefined;
    for await (const line of createInterface(this.child.stderr)) {
      const ready = line.match(READY);
      if (ready) {
        this.url = `http://${ready[1]}`;
        this.grpcPort = Number(ready[2]);
        break;
      }
    }
    this.child.stderr.resume();
    if (!this.url) throw new Error("the node did not start");
  }

  /** Stops the node in an orderly way, and starts it with the same data. */
  async restart() {
    this.child.kill("SIGTERM");
    await once(this.child, "exit");
    await this.run();
  }

  /** Starts three nodes as a cluster. `more` gets the address of the first one, and returns further settings. */
  static async startCluster(program, more = () => []) {
    const ports = [await freePort(), await freePort(), await freePort()];
    const peers = ports.map((port) => `127.0.0.1:${port}`);
    const start = (port, place) => RosterNode.start(program, ["--port", String(port), "--peers", peers.join(), "--advertise", peers[place], ...more(peers[0])]);
    return Promise.all(ports.map(start));
  }

  /** Reads JSON from the API. */
  async get(path, query = {}) {
    return JSON.parse(await this.ask("GET", `/roster/v1${path}?${new URLSearchParams(query)}`));
  }

  /** Sends a request with the login of the admin, or of another `user`. */
  async ask(method, path, body, user = "nacos") {
    const login = Buffer.from(`${user}:${PASSWORD}`).toString("base64");
    const headers = { authorization: `Basic ${login}`, "content-type": "application/json", "user-agent": AGENT };
    for (;;) {
      const response = await fetch(this.url + path, { method, headers, body: body && JSON.stringify(body) });
      const text = await response.text();
      if (response.ok) return text;
      // The first admin is created after the start, and a cluster first elects a leader.
      if (!text.includes("user not found") && ![401, 503].includes(response.status)) throw new Error(`${method} ${path}: ${response.status} ${text}`);
    }
  }

  /** A token of the admin. */
  async token() {
    const login = async () => JSON.parse(await this.ask("POST", `/v3/auth/user/login?${new URLSearchParams({ username: "nacos", password: PASSWORD })}`));
    return (await (this.login ??= login())).accessToken;
  }

  /** Registers `count` services with one instance each, several at a time. */
  async registerMany(count) {
    let next = 0;
    const work = async () => {
      while (next < count) {
        const number = next++;
        const ip = `10.${1 + (number >> 16)}.${(number >> 8) & 255}.${number & 255}`;
        await this.register(`shop-${String(number).padStart(6, "0")}`, ip, 9000);
      }
    };
    await Promise.all(Array.from({ length: 32 }, work));
  }

  async register(service, ip, port, more = {}) {
    const instance = { ip, port, metadata: { zone: "a", version: "1.4.2" }, ...more };
    await this.ask("POST", "/roster/v1/instances", { service, ...instance });
  }

  async deregister(service, ip, port) {
    await this.ask("DELETE", `/roster/v1/instances?${new URLSearchParams({ service, ip, port })}`);
  }

  /** Subscribes for half a minute, like some old clients that get pushes over UDP. */
  async subscribe(serviceName) {
    for (const [host, app] of ["web", "mobile-api", "billing"].entries()) {
      const query = new URLSearchParams({ serviceName, clientIP: `127.0.0.${host + 2}`, app, udpPort: 40_000 });
      await this.ask("GET", `/nacos/v1/ns/instance/list?${query}`);
    }
  }

  /** Fills the node with what the pages show. */
  async fill(services) {
    await this.registerMany(services);
    for (let host = 5; host <= 9; host++) await this.register("orders", `10.0.0.${host}`, 8080);
    // The node checks persistent instances and pushes to subscribers, so these are on this machine.
    for (const host of [2, 3]) {
      await this.register("ledger", `127.0.0.${host}`, 5432, { ephemeral: false, metadata: { zone: "a" } });
    }
    await this.register("payments", "10.0.3.1", 8080, { healthy: false });
    for (const id of ["dev", "staging"]) {
      const query = new URLSearchParams({ customNamespaceId: id, namespaceName: id, namespaceDesc: `For ${id}` });
      await this.ask("POST", `/v3/console/core/namespace?${query}`);
    }
    for (const name of ["ann", "orders-service"]) {
      await this.ask("POST", `/v3/auth/user?${new URLSearchParams({ username: name, password: "a password" })}`);
    }
    for (const [dataId, content, description] of CONFIGS) await this.ask("POST", "/roster/v1/configs/content", { dataId, content, description });
    await this.ask("POST", "/v3/auth/role?role=shop&username=ann");
    await this.ask("POST", `/v3/auth/permission?${new URLSearchParams({ role: "shop", resource: "public:*:*", action: "rw" })}`);
    this.revisions = (await this.get("/configs/versions", { dataId: "orders.yaml" })).versions.map(({ revision }) => revision);
    this.configIds = (await this.get("/configs")).configs.map(({ configId }) => configId);
  }

  /** The URL of a page. `path` may be a function of this node, for the ids that `fill` has got. */
  urlOf(path) {
    return this.url + (typeof path === "function" ? path(this) : path);
  }

  stop() {
    this.child.kill("SIGKILL");
    rmSync(this.data, { recursive: true, force: true });
  }
}
