"""An operation with its key and headers, as a line of a batch or of a stream has it."""

import json
import zlib
from base64 import b64decode, b64encode
from typing import Any, NamedTuple

from .history import Content


class Record(NamedTuple):
    value: bytes | None
    key: bytes | None = None
    headers: tuple[tuple[str, bytes | None], ...] = ()

    @staticmethod
    def parse(fields: dict[str, Any]) -> "Record":
        value = b64decode(fields["operation_base64"])
        headers = tuple((one["name"], _decoded(one["value_base64"])) for one in fields.get("record_headers", ()))
        return Record(None if fields.get("is_null") and not value else value, _decoded(fields.get("key_base64")), headers)

    @property
    def size(self) -> int:
        return len(self.value or b"")

    def content(self) -> Content:
        plain = Content.of(self.value or b"")
        attributes = (self.value is None, self.key, self.headers)
        if attributes == (False, None, ()):
            return plain
        return plain._replace(attributes_crc=zlib.crc32(repr(attributes).encode()))

    def line(self) -> bytes:
        fields: dict[str, Any] = {"is_null": True} if self.value is None else {}
        if self.key is not None:
            fields["key_base64"] = _encoded(self.key)
        if self.headers:
            fields["record_headers"] = [{"name": name, "value_base64": _encoded(value)} for name, value in self.headers]
        # The encoder of JSON would scan each byte of a large value.
        others = json.dumps(fields)[1:-1].encode() + b"," if fields else b""
        return b'{%b"operation_base64":"%b"}\n' % (others, b64encode(self.value or b""))


def _encoded(field: bytes | None) -> str | None:
    return None if field is None else b64encode(field).decode()


def _decoded(field: str | None) -> bytes | None:
    return None if field is None else b64decode(field)
