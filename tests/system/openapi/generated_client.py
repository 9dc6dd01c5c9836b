"""Pages through configs and drains an instance with the package of openapi-python-client.

The argument is the URL of a node.
"""

import sys

from roster_client import Client
from roster_client.api.roster import (
    drain_instance,
    list_configs,
    list_instances,
    list_nodes,
    publish_config,
    register_instance,
)
from roster_client.models import (
    DrainInstanceBody,
    ErrorResponse,
    PublishConfigBody,
    PublishResponse,
    RegisterInstanceBody,
    RegisterInstanceBodyMetadata,
)

client = Client(base_url=sys.argv[1])
assert len(list_nodes.sync(client=client).nodes) == 1

for name in "abcd":
    body = PublishConfigBody(data_id=f"{name}.yaml", content="port: 80")
    published = publish_config.sync(client=client, body=body)
    assert isinstance(published, PublishResponse), published


def pages_of_configs(limit):
    """The names on each page. The generator calls `next` `next_`, because Python has that name."""
    pages = [list_configs.sync(client=client, limit=limit)]
    while pages[-1].next_ is not None:
        assert len(pages) < 4, pages
        pages.append(list_configs.sync(client=client, limit=limit, after=pages[-1].next_))
    return [[config.data_id for config in page.configs] for page in pages]


assert pages_of_configs(2) == [["a.yaml", "b.yaml"], ["c.yaml", "d.yaml"]], pages_of_configs(2)
assert pages_of_configs(3) == [["a.yaml", "b.yaml", "c.yaml"], ["d.yaml"]], pages_of_configs(3)

metadata = RegisterInstanceBodyMetadata.from_dict({"zone": "a"})
for ip in ["127.0.0.5", "127.0.0.6"]:
    body = RegisterInstanceBody(service="billing", ip=ip, port=8080, metadata=metadata)
    assert register_instance.sync_detailed(client=client, body=body).status_code == 200


def listed():
    instances = list_instances.sync(client=client, service="billing").instances
    return sorted((instance.ip, instance.port, instance.metadata["zone"]) for instance in instances)


assert listed() == [("127.0.0.5", 8080, "a"), ("127.0.0.6", 8080, "a")], listed()

drain = drain_instance.sync(
    client=client, body=DrainInstanceBody(service="billing", ip="127.0.0.5", port=8080)
)
assert drain.drained, drain
assert drain.instance_count == 1, drain
assert listed() == [("127.0.0.6", 8080, "a")], listed()

error = list_instances.sync(client=client, service="")
assert isinstance(error, ErrorResponse), error
assert error.reason == "parameter-blank", error
