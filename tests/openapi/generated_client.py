"""Registers, lists and drains an instance with the package that openapi-python-client generates.

The argument is the URL of a node.
"""

import sys

from roster_client import Client
from roster_client.api.roster import drain_instance, list_instances, register_instance
from roster_client.models import (
    DrainInstanceBody,
    ErrorResponse,
    RegisterInstanceBody,
    RegisterInstanceBodyMetadata,
)

client = Client(base_url=sys.argv[1])
metadata = RegisterInstanceBodyMetadata.from_dict({"zone": "a"})
for ip in ["127.0.0.5", "127.0.0.6"]:
    body = RegisterInstanceBody(service="billing", ip=ip, port=8080, metadata=metadata)
    assert register_instance.sync_detailed(client=client, body=body).status_code == 200


def listed():
    instances = list_instances.sync(client=client, service="billing").hosts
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
