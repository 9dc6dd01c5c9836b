#!/usr/bin/env bash
# Question: two Node.js programs run on one machine. Each creates a config client, with another `serverAddr`, and publishes a
#   config. Which server gets the config of the second program?
# Guess: the one that it named. The programs have nothing in common, not even a directory.
# What happens: the server of the first program gets both, and the second program is told that it succeeded. The config
#   clients of a machine meet on a local port, 7777 by default, and the first one sends the requests of all. The address of
#   the server is no part of the name under which they meet. NODE_CLUSTER_CLIENT_PORT sets the port, and programs with
#   different ports act alone. The programs here have only one client each, so 0 will do.
# Versions: nacos 2.6.3 (npm) with cluster-client 2.1.2
# Date: 2027-01-02
# Why it matters to a registry: during a migration, a program that was pointed at the new registry may still use the old one.
#   The new registry cannot notice this, because it never gets a request.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

npm install --silent --no-audit --no-fund --prefix . nacos@2.6.3 nacos-config@2.6.3 cluster-client@2.1.2

cat > publish.js <<'JS'
const { NacosConfigClient } = require('nacos');

const [serverAddr, name] = process.argv.slice(2);
const client = new NacosConfigClient({ serverAddr, cacheDir: `cache-${name}` });
client.publishSingle(name, 'DEFAULT_GROUP', 'text').then(result => process.send(result));
process.on('disconnect', () => process.exit());
JS

cat > run.js <<'JS'
const { deepStrictEqual } = require('assert');
const { fork } = require('child_process');
const { once } = require('events');
const http = require('http');
const { text } = require('stream/consumers');

// A config server that only records the names of what is published.
async function startServer() {
  const published = [];
  const server = http.createServer(async (request, response) => {
    published.push(new URLSearchParams(await text(request)).get('dataId'));
    response.end('true');
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return { server, published, port: server.address().port };
}

// Runs two programs, each with a server of its own. Returns what each server got.
async function publishTwice(title, meetingPort) {
  const env = { ...process.env, NODE_CLUSTER_CLIENT_PORT: meetingPort };
  const received = [];
  for (const name of ['first', 'second']) {
    const { published, port } = await startServer();
    const [result] = await once(fork('publish.js', [`127.0.0.1:${port}`, name], { env }), 'message');
    deepStrictEqual(result, true, 'CHANGED: the client does not report success.');
    received.push(published);
  }
  console.log(`${title}: both succeeded, and the two servers got`, received);
  return received;
}

async function main() {
  console.log('nacos 2.6.3, cluster-client 2.1.2');
  // A free port stands for 7777, so that no real application on this machine is involved.
  const unused = await startServer();
  await once(unused.server.close(), 'close');

  const seen = [await publishTwice('same port', unused.port), await publishTwice('port 0', 0)];
  deepStrictEqual(seen, [[['first', 'second'], []], [['first'], ['second']]], 'CHANGED: the configs went elsewhere.');
  console.log('As described: the second program writes to the server of the first.');
  process.exit();
}

main();
JS
timeout 60 node run.js
