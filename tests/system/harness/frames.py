"""Just enough HTTP/2 and Protocol Buffers to exchange Nacos messages without an SDK."""

import json
import struct

DATA, HEADERS, RST_STREAM, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 3, 4, 6, 8
END_STREAM = ACK = 1
END_HEADERS = 4
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


def frame(kind, flags, stream, content=b""):
    return len(content).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + content


def read_frames(file):
    """Yields the kind, flags, stream and content of each frame."""
    while len(head := file.read(9)) == 9:
        yield *struct.unpack(">BBI", head[3:]), file.read(int.from_bytes(head[:3], "big"))


def message(kind, metadata=None, /, **body):
    """A gRPC message with a Nacos payload. `metadata` has the headers of the payload."""
    head = _field(3, kind.encode())
    for name, value in (metadata or {}).items():
        head += _field(7, _field(1, name.encode()) + _field(2, value.encode()))
    payload = _field(2, head) + _field(3, _field(2, json.dumps(body).encode()))
    return struct.pack(">BI", 0, len(payload)) + payload


def take_messages(buffer):
    """Removes the complete gRPC messages from a bytearray, and yields their kinds and bodies."""
    while len(buffer) >= (end := 5 + int.from_bytes(buffer[1:5], "big")):
        payload = _fields(buffer[5:end])
        del buffer[:end]
        yield _fields(payload[2])[3].decode(), json.loads(_fields(payload[3])[2])


def _field(number, content):
    """A field of Protocol Buffers with fewer than 16,384 bytes."""
    return bytes([number << 3 | 2, len(content) & 127 | 128, len(content) >> 7]) + content


def _fields(encoded):
    """The fields of a message by their numbers. All must be strings, bytes or messages."""
    fields = {}
    while encoded:
        length = 0
        for index, byte in enumerate(encoded[1:6]):
            length |= (byte & 127) << 7 * index
            if byte < 128:
                break
        start = index + 2
        fields[encoded[0] >> 3] = encoded[start : start + length]
        encoded = encoded[start + length :]
    return fields
