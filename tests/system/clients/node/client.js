// The Node client of the test suite: nacos over HTTP. ../README.md describes its commands and output.
'use strict';

const { createHash } = require('crypto');
const readline = require('readline');
const { NacosConfigClient, NacosNamingClient } = require('nacos');

const GROUP = 'DEFAULT_GROUP';
const BEATS = ['preserved.heart.beat.interval', 'preserved.heart.beat.timeout', 'preserved.ip.delete.timeout'];

// Standard output is only for the lines that the test suite reads.
const logger = new console.Console(process.stderr, process.stderr);
const say = (...words) => console.log(words.join(' '));

// Formats a list: sorted `ip:port/version/weight`, with `!` after unhealthy instances, or `-` if it is empty.
function show(hosts) {
  const one = h => `${h.ip}:${h.port}/${h.metadata.version}/${h.weight}${h.healthy ? '' : '!'}`;
  return hosts.map(one).sort().join(',') || '-';
}

// Runs the command with the words of each line from stdin, one after the other, until `quit` or the end of the input.
async function commands(command) {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    if (line === 'quit') return;
    await command(line.split(' '));
  }
}

// Runs the action that each line from stdin names, and prints whether it succeeded.
async function obey(actions) {
  await commands(async ([action, ...words]) => {
    try {
      await actions[action](...words);
      say('OK', action);
    } catch (error) {
      say('FAILED', action, error.message);
    }
  });
}

function settings() {
  const { NACOS_USERNAME: username, NACOS_PASSWORD: password, NACOS_TLS: files } = process.env;
  return { username, password, ssl: Boolean(files) }; // Node.js takes the CA from NODE_EXTRA_CA_CERTS
}

async function connect(server) {
  const naming = new NacosNamingClient({ ...settings(), logger, serverList: server });
  await naming.ready();
  return naming;
}

async function publish(naming, service, address, beats) {
  const [ip, port] = address.split(':');
  const times = Object.fromEntries(beats.split(',').map((time, index) => [BEATS[index], time]));
  let version = '1';
  const instance = (port, clusterName, healthy) =>
    ({ ip, port, clusterName, healthy, weight: Number(version), metadata: { version, ...times } });
  const first = () => instance(Number(port), 'DEFAULT', true);
  const second = () => instance(Number(port) + 1, 'east', false);

  const register = () => naming.registerInstance(service, first(), GROUP);
  const actions = {
    register,
    update: next => {
      version = next;
      return register();
    },
    deregister: () => naming.deregisterInstance(service, first(), GROUP),
    batch: async () => {
      await register();
      await naming.registerInstance(service, second(), GROUP);
    },
    unbatch: () => naming.deregisterInstance(service, second(), GROUP),
  };
  await register();
  say('READY');
  await obey(actions);
}

async function watch(naming, service) {
  // This SDK watches the cluster DEFAULT if no other is named.
  naming.subscribe({ serviceName: service, clusters: 'DEFAULT,east' }, hosts => say('LIST', show(hosts)));
  say('READY');
  await commands(() => {});
}

async function query(naming, service) {
  const all = clusters => naming.getAllInstances(service, GROUP, clusters, false);
  say('STATUS', await naming.getServerStatus());
  say('ALL', show(await all('')));
  say('HEALTHY', show(await naming.selectInstances(service, GROUP, '', true, false)));
  say('EAST', show(await all('east')));
  say('SERVICES ?');
}

async function configs(server) {
  const config = new NacosConfigClient({ ...settings(), serverAddr: server, cacheDir: 'cache' });
  config.on('error', error => logger.error(error));
  await config.ready();
  // The MD5 of a config, or `-` if there is none.
  const digest = text => (text ? createHash('md5').update(text).digest('hex') : '-');
  const decode = word => Buffer.from(word, 'base64').toString();
  say('READY');
  await obey({
    write: (id, text) => config.publishSingle(id, GROUP, decode(text)),
    read: async id => say('TEXT', digest(await config.getConfig(id, GROUP))),
    remove: id => config.remove(id, GROUP),
    listen: id => config.subscribe({ dataId: id, group: GROUP }, text => say('CHANGED', id, digest(text))),
  });
  config.close();
}

async function main(server, role, ...words) {
  if (role === 'configs') {
    await configs(server);
    process.exit(0); // a request of the SDK waits for the next change
  }
  const naming = await connect(server);
  await { publish, watch, query }[role](naming, ...words);
  await naming.close();
  process.exit(0); // the SDK waits for its next beat
}

main(...process.argv.slice(2)).catch(error => {
  logger.error(error);
  process.exit(1);
});
