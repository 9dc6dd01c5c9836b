#!/usr/bin/env bash
# Question: a Java provider changes its instance just after its connection has come back, while the SDK registers
#   everything again in the background. Which version of the instance reaches the server last?
# Guess: the new one. The SDK keeps one instance for each service, so it has nothing older to send.
# What happens: the old one can. The background task collects all instances first, and sends them one after the other.
#   A registration of the application does not wait for that, and does not take its instance out of the collection.
#   Both calls succeed, and the SDK never sends the new version again. The server here answers one request late to make
#   the order certain. With a single service the same needs a thread that pauses at the wrong moment.
# Versions: nacos-client 3.0.3
# Date: 2027-01-02
# Why it matters to a registry: both requests come over one connection and carry no version, so no server can tell
#   which is newer. A weight or a "disabled" that an application sets within seconds of a restart of its node can be
#   undone, and the registry is blamed. A test must wait for the second registration before it changes an instance.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# The Python SDK only supplies gRPC and the message type for the server.
python3 -m venv python
python/bin/pip install --quiet --disable-pip-version-check nacos-sdk-python==3.2.0

cat > pom.xml <<'XML'
<project>
  <modelVersion>4.0.0</modelVersion><groupId>finding</groupId><artifactId>finding</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>com.alibaba.nacos</groupId><artifactId>nacos-client</artifactId><version>3.0.3</version></dependency>
  </dependencies>
</project>
XML

cat > Provide.java <<'JAVA'
import com.alibaba.nacos.api.NacosFactory;
import com.alibaba.nacos.api.naming.pojo.Instance;
import java.util.Scanner;

public class Provide {
    /** Registers an instance for each line "SERVICE WEIGHT". */
    public static void main(String[] arguments) throws Exception {
        var naming = NacosFactory.createNamingService(arguments[0]);
        var lines = new Scanner(System.in);
        while (lines.hasNext()) {
            String service = lines.next();
            var instance = new Instance();
            instance.setIp("127.0.0.9");
            instance.setPort(8080);
            instance.setWeight(lines.nextInt());
            naming.registerInstance(service, instance);
        }
        System.exit(0);
    }
}
JAVA
(mvn --quiet --batch-mode dependency:copy-dependencies -DoutputDirectory=lib && javac -cp 'lib/*' Provide.java) > java.log 2>&1 || { cat java.log; exit 1; }

cat > run.py <<'PYTHON'
"""A server that ends the client's stream once, and records the registrations that follow."""
import json, os, queue, subprocess, sys, threading, time
from concurrent import futures
import grpc
from v2.nacos.transport.grpcauto.nacos_grpc_service_pb2 import Payload

registrations = queue.Queue()
disconnect, hold_next, release = threading.Event(), threading.Event(), threading.Event()

def answer(request, _):
    asked = json.loads(request.body.value or b"{}")
    kind, reply = request.metadata.type, {"resultCode": 200, "errorCode": 0, "success": True}
    if kind == "ServerCheckRequest":
        reply["connectionId"] = str(time.time())
    if kind == "InstanceRequest":
        is_held = hold_next.is_set()
        hold_next.clear()
        registrations.put((asked["serviceName"], int(asked["instance"]["weight"])))
        if is_held:
            release.wait(2.5)
    made = Payload()
    made.metadata.type = kind.replace("Request", "Response")
    made.body.value = json.dumps(reply).encode()
    return made

def stream(requests, context):
    if disconnect.is_set():
        for _ in requests:
            pass
    else:
        disconnect.wait()
        context.abort(grpc.StatusCode.UNAVAILABLE, "the server restarts")
    yield from ()

form = {"request_deserializer": Payload.FromString, "response_serializer": Payload.SerializeToString}
server = grpc.server(futures.ThreadPoolExecutor(16))
server.add_generic_rpc_handlers([
    grpc.method_handlers_generic_handler("Request", {"request": grpc.unary_unary_rpc_method_handler(answer, **form)}),
    grpc.method_handlers_generic_handler("BiRequestStream", {"requestBiStream": grpc.stream_stream_rpc_method_handler(stream, **form)}),
])
address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0') - 1000}"  # clients add 1000 for gRPC
server.start()

client = subprocess.Popen(["java", f"-Duser.home={os.getcwd()}", "-cp", "lib/*:.", "Provide", address],
                          stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, text=True)

def register(service, weight):
    print(service, weight, file=client.stdin, flush=True)
    while registrations.get(timeout=60) != (service, weight):
        pass

try:
    register("orders", 1)
    register("users", 1)
    time.sleep(4)  # a repetition of these two has passed by now

    hold_next.set()
    disconnect.set()
    first, _ = registrations.get(timeout=60)
    other = "users" if first == "orders" else "orders"
    register(other, 2)
    release.set()

    time.sleep(10)  # three more rounds of the background task
    weights = [2] + [weight for service, weight in registrations.queue if service == other]
finally:
    client.kill()
    disconnect.set()
    server.stop(0)

print(f"nacos-client 3.0.3: after the application set the weight 2, the server got the weights {weights}")
if weights[-1] != 1:
    sys.exit("CHANGED: the last registration is the newest one.")
print("As described: the old instance arrives last, and stays.")
PYTHON
timeout 200 python/bin/python run.py
