"""How clients with the role `configs` take and print the content of a config."""

import base64
import hashlib

LISTENING = 15  # seconds until a listener has its first content; Go and Python ask every 5 s
HEARD = 3  # seconds until a listener has a change
ABSENT = "-"  # what clients print instead of an MD5 if there is no config


def encode(content):
    return base64.b64encode(content.encode()).decode()


def md5(content):
    return hashlib.md5(content.encode()).hexdigest()


def read_md5(client, data_id, within=HEARD):
    """Lets the client query a config, and returns the MD5 of what it got."""
    client.tell(f"read {data_id}")
    digest = client.answer("TEXT", within)
    client.expect("OK read", HEARD)
    return digest
