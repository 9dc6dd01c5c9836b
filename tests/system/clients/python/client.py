"""The test client for nacos-sdk-python over gRPC. ../README.md describes its commands."""

import asyncio
import base64
import hashlib
import os
import sys
import time

from v2.nacos import (
    BatchRegisterInstanceParam,
    ClientConfigBuilder,
    ConfigParam,
    DeregisterInstanceParam,
    ListInstanceParam,
    ListServiceParam,
    NacosConfigService,
    NacosNamingService,
    RegisterInstanceParam,
    SubscribeServiceParam,
    TLSConfig,
)

GROUP = "DEFAULT_GROUP"


def say(*words):
    print(*words, flush=True)


def show(instances):
    """Sorted `ip:port/version/weight`, with `!` after unhealthy instances, or `-` for none."""
    return ",".join(sorted(show_one(instance) for instance in instances)) or "-"


def show_one(i):
    return f"{i.ip}:{i.port}/{i.metadata.get('version')}/{i.weight:.0f}{'' if i.healthy else '!'}"


async def commands():
    """The words of each line from stdin, until `quit` or the end of the input."""
    loop = asyncio.get_running_loop()
    while words := (await loop.run_in_executor(None, sys.stdin.readline)).split():
        if words == ["quit"]:
            return
        yield words


async def obey(names, target):
    """Calls the method that each line from stdin names, and prints whether it succeeded."""
    async for name, *arguments in commands():
        try:
            done = name in names and await getattr(target, name)(*arguments)
            say("OK" if done else "FAILED", name)
        except Exception as error:
            say("FAILED", name, repr(error))


def settings(server):
    files = os.environ.get("NACOS_TLS")
    builder = ClientConfigBuilder().server_address(f"https://{server}" if files else server)
    if files:
        # The SDK needs a certificate of its own even if the node wants none.
        own = {"cert_file": f"{files}/client.pem", "key_file": f"{files}/client.key"}
        builder.tls_config(TLSConfig(enabled=True, ca_file=f"{files}/ca.pem", **own))
    config = (
        builder.username(os.environ.get("NACOS_USERNAME"))
        .password(os.environ.get("NACOS_PASSWORD"))
        .log_dir("logs")
        .cache_dir("cache")
        .load_cache_at_start(False)
        .build()
    )
    # Otherwise the SDK hides the departure of the last instance.
    config.update_cache_when_empty = True
    return config


class Publisher:
    def __init__(self, naming, service, address, ephemeral):
        self.naming = naming
        self.ephemeral = ephemeral
        self.service = service
        self.ip, port = address.split(":")
        self.port = int(port)
        self.version = 1

    def instance(self, port, cluster="DEFAULT", healthy=True):
        return RegisterInstanceParam(
            service_name=self.service,
            ip=self.ip,
            port=port,
            cluster_name=cluster,
            healthy=healthy,
            weight=self.version,
            ephemeral=self.ephemeral,
            metadata={"version": str(self.version)},
        )

    def second(self):
        return self.instance(self.port + 1, cluster="east", healthy=False)

    async def update(self, version):
        self.version = int(version)
        return await self.naming.update_instance(self.instance(self.port))

    async def register(self):
        return await self.naming.register_instance(self.instance(self.port))

    async def deregister(self):
        return await self.naming.deregister_instance(
            DeregisterInstanceParam(
                service_name=self.service,
                ip=self.ip,
                port=self.port,
                cluster_name="DEFAULT",
                ephemeral=self.ephemeral,
            )
        )

    async def block(self, seconds):
        time.sleep(float(seconds))
        return True

    async def batch(self):
        both = [self.instance(self.port), self.second()]
        return await self.naming.batch_register_instances(
            BatchRegisterInstanceParam(service_name=self.service, instances=both)
        )

    async def unbatch(self):
        return await self.naming.batch_deregister_instances(
            BatchRegisterInstanceParam(service_name=self.service, instances=[self.second()])
        )


async def keep(naming, service, address):
    await publish(naming, service, address, ephemeral=False)


async def publish(naming, service, address, ephemeral=True):
    publisher = Publisher(naming, service, address, ephemeral)
    if not await publisher.register():
        raise RuntimeError("register returned False")
    say("READY")
    await obey({"update", "register", "deregister", "batch", "unbatch", "block"}, publisher)


async def watch(naming, service):
    async def changed(instances):
        say("LIST", show(instances))

    await naming.subscribe(SubscribeServiceParam(service_name=service, subscribe_callback=changed))
    say("READY")
    async for _ in commands():
        pass


async def query(naming, service):
    async def instances(clusters=(), healthy_only=None):
        return await naming.list_instances(
            ListInstanceParam(
                service_name=service,
                clusters=list(clusters),
                healthy_only=healthy_only,
                subscribe=False,
            )
        )

    say("STATUS", "UP" if await naming.server_health() else "DOWN")
    say("ALL", show(await instances()))
    say("HEALTHY", show(await instances(healthy_only=True)))
    say("EAST", show(await instances(clusters=["east"])))
    services = await naming.list_services(ListServiceParam(page_no=1, page_size=1000))
    say("SERVICES", ",".join(sorted(services.services)) or "-")


def digest(text):
    """The MD5 of a config, or `-` if there is none."""
    return hashlib.md5(text.encode()).hexdigest() if text else "-"


def decode(word):
    return base64.b64decode(word).decode()


class Editor:
    def __init__(self, config):
        self.config = config

    async def write(self, name, text):
        return await self.swap(name, "", text)

    async def swap(self, name, md5, text):
        param = ConfigParam(data_id=name, group=GROUP, content=decode(text), cas_md5=md5)
        return await self.config.publish_config(param)

    async def read(self, name):
        say("TEXT", digest(await self.config.get_config(ConfigParam(data_id=name, group=GROUP))))
        return True

    async def remove(self, name):
        return await self.config.remove_config(ConfigParam(data_id=name, group=GROUP))

    async def listen(self, name):
        async def changed(_namespace, _group, _name, text):
            say("CHANGED", name, digest(text))

        await self.config.add_listener(name, GROUP, changed)
        return True


async def configs(server):
    config = await NacosConfigService.create_config_service(settings(server))
    say("READY")
    await obey({"write", "swap", "read", "remove", "listen"}, Editor(config))
    await config.shutdown()


async def main(server, role, *words):
    if role == "configs":
        return await configs(server)
    naming = await NacosNamingService.create_naming_service(settings(server))
    await {"publish": publish, "keep": keep, "watch": watch, "query": query}[role](naming, *words)
    await naming.shutdown()


asyncio.run(main(*sys.argv[1:]))
