// A node in its own process, with services, subscribers and a config, and requests to its API.

import { spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

export const PASSWORD = "a long password";
/** Requests come from a client of Nacos 1, so that it can subscribe with them. */
const AGENT = "Nacos-Java-Client:v1.4.8";
const READY = /is ready: (\S+) for HTTP.*:(\d+) for gRPC/;

export class RosterNode {
  /** Starts a node that needs logins, and waits until it is ready. */
  static async start(program) {
    const data = mkdtempSync(join(tmpdir(), "roster-console-"));
    const environment = { ...process.env, ROSTER_ADMIN_PASSWORD: PASSWORD, ROSTER_PROBE_TARGETS: "loopback" };
    const child = spawn(program, ["server", "--port", "0", "--data", data, "--auth", "on"], {
      env: environment,
      stdio: ["ignore", "ignore", "pipe"],
    });
    const node = new RosterNode();
    Object.assign(node, { child, data });
    for await (const line of createInterface(child.stderr)) {
      const ready = line.match(READY);
      if (ready) {
        node.url = `http://${ready[1]}`;
        node.grpcPort = Number(ready[2]);
        break;
      }
    }
    child.stderr.resume();
    if (!node.url) throw new Error("the node did not start");
    return node;
  }

  /** Sends a request with the login of the admin. */
  async ask(method, path, body) {
    const login = Buffer.from(`nacos:${PASSWORD}`).toString("base64");
    const headers = { authorization: `Basic ${login}`, "content-type": "application/json", "user-agent": AGENT };
    for (;;) {
      const response = await fetch(this.url + path, { method, headers, body: body && JSON.stringify(body) });
      const text = await response.text();
      if (response.ok) return text;
      // The first admin is created after the start.
      if (!text.includes("user not found")) throw new Error(`${method} ${path}: ${response.status} ${text}`);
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
  async fill() {
    await this.registerMany(100_000);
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
    await this.ask("POST", "/v3/auth/role?role=shop&username=ann");
    await this.ask("POST", `/v3/auth/permission?${new URLSearchParams({ role: "shop", resource: "public:*:*", action: "rw" })}`);
  }

  stop() {
    this.child.kill("SIGKILL");
    rmSync(this.data, { recursive: true, force: true });
  }
}
