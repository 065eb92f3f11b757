"""Messages that several test modules share."""

import uuid

from kit.amqp10 import message
from kit.amqp10_codec import Array, Char, Decimal, Int, Raw, Symbol

# Properties to footer, with encodings that a broker would change if it encoded the values again.
BARE = message(
    [b"one", Raw(b"\xb0\0\0\0\3two")],
    message_id=Raw(b"\x80" + (1).to_bytes(8, "big")),
    correlation_id=uuid.UUID(int=7),
    subject=Raw(b"\xb1\0\0\0\1s"),
    creation_time=1_700_000_000_123,
    application={"z": Int(1), "a": Raw(b"\x56\1"), "c": Char("é"), "d": Decimal(bytes(8)), "s": Symbol("s")},
    footer={"x-signature": b"\0\1", "x-list": Array([Int(1), Int(2)])},
)
