// A small Nacos client over gRPC. It registers and subscribes on one connection, and can die like a killed process.

import { connect } from "node:http2";
import { connect as connectSocket } from "node:net";
import { Duplex, PassThrough } from "node:stream";

const HEALTH_CHECK_MILLIS = 5_000;

const varint = (number) => (number < 128 ? [number] : [(number & 127) | 128, ...varint(number >> 7)]);
/** A field of protobuf with a length. */
const field = (number, ...parts) => {
  const bytes = Buffer.concat(parts.map((part) => Buffer.from(part)));
  return Buffer.concat([Buffer.from([(number << 3) | 2, ...varint(bytes.length)]), bytes]);
};

export class NacosClient {
  /** `ip` is the address that the client reports as its own. Its connection comes from there too, so it must be on loopback. Without a `token`, it is the admin. */
  static async connect(node, app, ip = "", token = undefined, canFreeze = false) {
    const client = Object.assign(new NacosClient(), { ip });
    client.token = token ?? (await node.token());
    client.socket = connectSocket({ port: node.grpcPort, host: "127.0.0.1", localAddress: ip || undefined });
    client.transport = canFreeze ? new PassThrough() : undefined;
    const connection = canFreeze ? Duplex.from({ readable: client.socket, writable: client.transport }) : client.socket;
    client.transport?.pipe(client.socket);
    client.session = connect(`http://127.0.0.1:${node.grpcPort}`, { createConnection: () => connection }).on("error", () => {});
    const stream = client.open("/BiRequestStream/requestBiStream");
    stream.write(client.message("ConnectionSetupRequest", { clientVersion: "Nacos-Java-Client:v2.5.1", labels: { AppName: app } }));
    stream.on("data", (bytes) => {
      for (const [, requestId] of bytes.toString().matchAll(/"requestId":"(\w+)"/g)) {
        stream.write(client.message("NotifySubscriberResponse", { resultCode: 200, requestId }));
      }
    });
    client.startHealthChecks();
    return client;
  }

  /**
   * Sends health checks as the SDKs do. If a silent client is killed, the node assumes that the
   * network has stalled, and keeps its instances for a lease.
   */
  startHealthChecks() {
    // A check fails when a test kills the client or its node.
    const check = () => this.call("HealthCheckRequest", {}).catch(() => {});
    const timer = setInterval(check, HEALTH_CHECK_MILLIS).unref();
    this.socket.on("close", () => clearInterval(timer));
  }

  open(path) {
    return this.session.request({ ":method": "POST", ":path": path, "content-type": "application/grpc", te: "trailers" }).on("error", () => {});
  }

  message(type, body) {
    const metadata = field(2, field(3, type), field(8, this.ip), field(7, field(1, "accessToken"), field(2, this.token)));
    const payload = Buffer.concat([metadata, field(3, field(2, JSON.stringify(body)))]);
    const head = Buffer.alloc(5);
    head.writeUInt32BE(payload.length, 1);
    return Buffer.concat([head, payload]);
  }

  async call(type, body) {
    for (;;) {
      const answer = Buffer.concat(await this.open("/Request/request").end(this.message(type, body)).toArray()).toString();
      if (answer.includes('"resultCode":200')) return;
      // The connection is not set up yet.
      if (!answer.includes('"errorCode":301')) throw new Error(`${type}: ${answer}`);
    }
  }

  register(serviceName, ip, port, type = "registerInstance", metadata = { version: "1.4.2" }) {
    return this.call("InstanceRequest", { serviceName, groupName: "DEFAULT_GROUP", type, instance: { ip, port, metadata } });
  }

  subscribe(serviceName) {
    return this.call("SubscribeServiceRequest", { serviceName, groupName: "DEFAULT_GROUP", subscribe: true });
  }

  /** Listens to a config, without having its content. */
  listen(tenant, dataId, group = "DEFAULT_GROUP") {
    return this.call("ConfigBatchListenRequest", { listen: true, configListenContexts: [{ tenant, group, dataId, md5: "" }] });
  }

  /** Sends nothing more, like a frozen process. Only for a client that `canFreeze`. */
  freeze() {
    this.transport.unpipe();
  }

  kill() {
    this.socket.resetAndDestroy();
  }
}
