// Asks DNS for an instance before each request. The arguments are the DNS servers. It ends when its input is closed.
import { Resolver } from "node:dns/promises";
import { setTimeout as pause } from "node:timers/promises";

const resolver = new Resolver({ timeout: 500, tries: 3 });
resolver.setServers(process.argv.slice(2));
process.stdin.on("end", () => process.exit(0)).resume();

async function request() {
  const records = await resolver.resolveSrv("_orders._tcp.service.nacos");
  const { name, port } = records[Math.floor(Math.random() * records.length)];
  const [ip] = await resolver.resolve4(name);
  const options = { headers: { connection: "close" }, signal: AbortSignal.timeout(5000) };
  const response = await fetch(`http://${ip}:${port}/`, options);
  return response.text();
}

for (;;) {
  try {
    console.log("ok", await request());
  } catch (error) {
    console.log("failed", String(error.cause ?? error).replaceAll("\n", " "));
  }
  await pause(20);
}
