"""A config that one SDK writes reaches another SDK, also after a kill of the node."""

import pytest

from clients.configs import ABSENT, HEARD, LISTENING, encode, md5, read_md5
from clients.pairs import ring
from harness.sdks import ALL, NODE
from harness.stage import START

BACK = 45  # seconds until a client is back after a restart of the node
ID = "config.txt"
UNICODE = "größe = \"5 µm\" & name=%41+Ω\r\n\t名前: 🙂 \\n <a href='#'>\n"
LARGE = "0123456789 aß\r\n" * 3840  # 60 KiB in UTF-8


@pytest.mark.parametrize(("writer_sdk", "reader_sdk"), ring(ALL))
def test_config_reaches_a_listener(stage, node, writer_sdk, reader_sdk):
    writer = stage.launch(writer_sdk, node.address, "configs")
    reader = stage.launch(reader_sdk, node.address, "configs")
    writer.expect("READY", START)
    reader.expect("READY", START)
    reader.command(f"listen {ID}")

    check_arrives(writer, reader, "first", LISTENING)
    for content in ("second", UNICODE, LARGE, "last"):
        check_arrives(writer, reader, content)

    if not writer_sdk.http:
        check_compare_and_swap(writer, reader, stale="first", current="last")

    writer.command(f"remove {ID}")
    reader.expect(f"CHANGED {ID} {ABSENT}", HEARD)
    assert read_md5(reader, ID) == ABSENT

    check_kill_of_node(node, writer, reader)
    writer.quit()
    reader.quit()


def check_arrives(writer, reader, content, seconds=HEARD):
    writer.command(f"write {ID} {encode(content)}")
    reader.expect(f"CHANGED {ID} {md5(content)}", seconds)
    assert read_md5(reader, ID) == md5(content)


def check_compare_and_swap(writer, reader, stale, current):
    writer.is_refused(f"swap {ID} {md5(stale)} {encode('wrong')}")
    assert read_md5(reader, ID) == md5(current)

    writer.command(f"swap {ID} {md5(current)} {encode('swapped')}")
    reader.expect(f"CHANGED {ID} {md5('swapped')}", HEARD)


def check_kill_of_node(node, writer, reader):
    check_arrives(writer, reader, "kept")
    node.kill()
    node.start()

    # Ask the node itself, because the clients have copies on their disks.
    assert node.must_get(f"/nacos/v1/cs/configs?dataId={ID}&group=DEFAULT_GROUP") == "kept"

    # Both clients connect again by themselves.
    writer.insist(f"write {ID} {encode('later')}", BACK)
    reader.expect(f"CHANGED {ID} {md5('later')}", BACK)


@pytest.mark.needs(NODE)
def test_nodejs_clients_write_to_their_own_servers(stage):
    """nacos 2.6.3 needs the variable that docs/reference/clients.md recommends for this."""
    for content in ("first", "second"):
        node = stage.node()
        node.start()
        writer = stage.launch(NODE, node.address, "configs")
        writer.expect("READY", START)
        writer.command(f"write {ID} {encode(content)}")

        assert node.must_get(f"/nacos/v1/cs/configs?dataId={ID}&group=DEFAULT_GROUP") == content
