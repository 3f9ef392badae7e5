"""Protocol Buffers without a schema, which suffices for the few messages of etcd_client.py."""

import io
from collections import defaultdict

# The values of a message, by field number. A list is a repeated field.
Fields = dict[int, int | bytes | list[bytes]]

VARINT = 0
LENGTH_DELIMITED = 2


def encode(fields: Fields) -> bytes:
    encoded = bytearray()
    for number, value in fields.items():
        if isinstance(value, int):
            encoded += _varint(number << 3 | VARINT)
            encoded += _varint(value)
            continue
        for item in value if isinstance(value, list) else [value]:
            encoded += _varint(number << 3 | LENGTH_DELIMITED)
            encoded += _varint(len(item))
            encoded += item
    return bytes(encoded)


class Message:
    """A decoded message. A missing field has its default value."""

    def __init__(self, encoded: bytes) -> None:
        self._integers: dict[int, int] = {}
        self._strings: dict[int, list[bytes]] = defaultdict(list)
        reader = io.BytesIO(encoded)
        while reader.tell() < len(encoded):
            tag = _read_varint(reader)
            value = _read_varint(reader)
            if tag & 7 == VARINT:
                self._integers[tag >> 3] = value
            else:
                self._strings[tag >> 3].append(reader.read(value))

    def integer(self, number: int) -> int:
        return self._integers.get(number, 0)

    def string(self, number: int) -> bytes:
        return b"".join(self._strings[number])

    def message(self, number: int) -> "Message":
        return Message(self.string(number))

    def messages(self, number: int) -> list["Message"]:
        return [Message(encoded) for encoded in self._strings[number]]


def _varint(value: int) -> bytes:
    if value < 0x80:
        return bytes([value])
    return bytes([value & 0x7F | 0x80]) + _varint(value >> 7)


def _read_varint(reader: io.BytesIO) -> int:
    [byte] = reader.read(1)
    if byte < 0x80:
        return byte
    return byte & 0x7F | _read_varint(reader) << 7
