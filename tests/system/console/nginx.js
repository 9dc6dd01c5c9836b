// nginx as many people run it in front of Nacos: one location with a bare `proxy_pass`, which replaces the header `Host`.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";

/** The login that the proxy itself asks for. Roster does not know it. */
export const PROXY_LOGIN = { username: "gate", password: "keeper" };

/** Forwards `location` at `port` to a node. Returns the function that stops nginx. */
export async function startNginx(port, location, node, hasLogin = false) {
  const folder = mkdtempSync(join(tmpdir(), "roster-nginx-"));
  writeFileSync(join(folder, "users"), `${PROXY_LOGIN.username}:{PLAIN}${PROXY_LOGIN.password}\n`);
  writeFileSync(join(folder, "nginx.conf"), `
    daemon off; master_process off; pid pid; error_log errors;
    events {}
    http {
      access_log off;
      ${["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((kind) => `${kind}_temp_path ${kind};`).join(" ")}
      upstream nacos { server ${new URL(node.url).host}; }
      server {
        listen 127.0.0.1:${port};
        location ${location} {
          ${hasLogin ? "auth_basic registry; auth_basic_user_file users;" : ""}
          proxy_pass http://nacos;
        }
      }
    }`);
  const child = spawn("nginx", ["-p", folder, "-c", "nginx.conf", "-e", "stderr"], { stdio: "inherit" });
  await once(child, "spawn");
  while (!(await fetch(`http://127.0.0.1:${port}/`, { method: "HEAD" }).catch(() => false))) {
    if (child.exitCode !== null) throw new Error("nginx did not start");
    await setTimeout(20);
  }
  return () => {
    child.kill("SIGKILL");
    rmSync(folder, { recursive: true, force: true });
  };
}
