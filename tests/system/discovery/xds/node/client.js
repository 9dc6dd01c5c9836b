// Calls a gRPC service again and again, and prints the result of each call. ../README.md describes the arguments.

const grpc = require("@grpc/grpc-js");
require("@grpc/grpc-js-xds").register();

const [target, calls] = process.argv.slice(2);
const client = new grpc.Client(target, grpc.credentials.createInsecure(), { "grpc.enable_retries": 0 });
const asIs = (bytes) => bytes;

function call(left) {
  if (left === 0) {
    return client.close();
  }
  const start = Date.now();
  const deadline = start + 5000;
  client.makeUnaryRequest("/shop.Orders/Place", asIs, asIs, Buffer.alloc(0), { deadline }, (error, port) => {
    const took = Date.now() - start;
    console.log(error ? `FAILED ${took} ${error.message.replaceAll("\n", " ")}` : `CALLED ${took} ${port}`);
    setTimeout(call, 200, left - 1);
  });
}

call(Number(calls));
