"""The xDS clients, and the gRPC servers that they call."""

import socket
from pathlib import Path
from string import Template

from harness import HOST
from harness.node import GRPC, free_port
from harness.process import ClientProcess, Process
from harness.programs import GoProgram, JavaProgram, NodeProgram, PythonProgram
from harness.waiting import wait_until

HERE = Path(__file__).parent
MAX_CALLS = 5000  # a client ends after so many calls, if nobody has killed it


class GoClientAndBackend(GoProgram):
    def build(self):
        self.execute("go", "build", "-o", f"{self.built}/", "./client", "./backend")


GRPCIO = PythonProgram("grpcio", HERE / "python")  # its environment also has Envoy
GRPC_GO = GoClientAndBackend("grpc-go", HERE / "go")
GRPC_JAVA = JavaProgram("grpc-java", HERE / "java")
GRPC_JS = NodeProgram("grpc-js", HERE / "node")


def start_backend(stage, nodes=()):
    """Starts the program that runs gRPC servers. It registers them at the nodes, as `orders`."""
    argv = [GRPC_GO.built / "backend", *(node.address for node in nodes)]
    return stage.own(ClientProcess("backend", argv, stage.path("backend")))


def start_client(stage, program, target, bootstrap, prefix=()):
    """Starts a client that calls the target. `bootstrap` is from `roster xds bootstrap`."""
    directory = stage.path(program.name)
    directory.mkdir()
    bootstrap_file = directory / "bootstrap.json"
    bootstrap_file.write_text(bootstrap)

    argv = [*prefix, *program.argv(directory), target, str(MAX_CALLS)]
    env = {"GRPC_XDS_BOOTSTRAP": str(bootstrap_file)}
    return stage.own(ClientProcess(program.name, argv, directory, env))


def start_envoy(stage, node):
    """Starts an Envoy that asks this node. Returns the address at which it serves `orders`."""
    port = free_port()
    directory = stage.path("envoy")
    directory.mkdir()
    template = Template((HERE / "envoy.yaml").read_text())
    config = directory / "envoy.yaml"
    config.write_text(template.substitute(port=port, roster=node.port + GRPC))

    argv = [GRPCIO.built / "bin/envoy", "-c", config, "--concurrency", "1", "--disable-hot-restart"]
    argv += ["--service-node", "envoy", "--service-cluster", "shop"]
    stage.own(Process("envoy", argv, directory))
    wait_until(lambda: is_listening(port), 30, "the listener of Envoy")
    return f"{HOST}:{port}"


def is_listening(port):
    with socket.socket() as probe:
        probe.settimeout(1)
        return probe.connect_ex((HOST, port)) == 0
