"""The stream protocol's frames. Decoding is strict, because real clients fail on a spare byte."""

import dataclasses
import enum
import gzip
import struct
import zlib

Key = enum.IntEnum(
    "Key",
    """DECLARE_PUBLISHER PUBLISH PUBLISH_CONFIRM PUBLISH_ERROR QUERY_PUBLISHER_SEQUENCE DELETE_PUBLISHER
    SUBSCRIBE DELIVER CREDIT STORE_OFFSET QUERY_OFFSET UNSUBSCRIBE CREATE DELETE METADATA METADATA_UPDATE
    PEER_PROPERTIES SASL_HANDSHAKE SASL_AUTHENTICATE TUNE OPEN CLOSE HEARTBEAT ROUTE PARTITIONS
    CONSUMER_UPDATE COMMAND_VERSIONS STREAM_STATS CREATE_SUPER_STREAM DELETE_SUPER_STREAM
    RESOLVE_OFFSET_SPEC""",
)
Code = enum.IntEnum(
    "Code",
    """OK NO_STREAM SUBSCRIPTION_EXISTS NO_SUBSCRIPTION STREAM_EXISTS NOT_AVAILABLE UNKNOWN_MECHANISM
    AUTHENTICATION_FAILED SASL_ERROR CHALLENGE LOOPBACK_ONLY VHOST_REFUSED UNKNOWN_FRAME FRAME_TOO_LARGE
    INTERNAL_ERROR ACCESS_REFUSED PRECONDITION_FAILED NO_PUBLISHER NO_OFFSET MECHANISM_CHANGED
    USER_CHANGED""",
)
FIRST, LAST, NEXT = "first", "last", "next"
UNCOMPRESSED, GZIP, SNAPPY, LZ4, ZSTD = range(5)
NO_LEADER = 65535


@dataclasses.dataclass
class Since:
    """An offset specification by timestamp."""

    unix_ms: int


@dataclasses.dataclass
class Batch:
    """A sub-entry batch, field by field, so that a test can make an invalid one."""

    compression: int
    count: int
    unpacked_size: int
    data: bytes

    @classmethod
    def of(cls, messages, compression=UNCOMPRESSED, compress=gzip.compress):
        unpacked = b"".join(map(blob, messages))
        return cls(compression, len(messages), len(unpacked), compress(unpacked) if compression else unpacked)

    def messages(self):
        reader = Reader({UNCOMPRESSED: bytes, GZIP: gzip.decompress}[self.compression](self.data))
        return [reader.take(reader.number("I")) for _ in range(self.count)]


def frame(key, *fields, version=1):
    return blob(struct.pack(">HH", key, version) + b"".join(fields))


def string(value):
    if value is None:
        return b"\xff\xff"
    data = value if isinstance(value, bytes) else value.encode()
    return struct.pack(">H", len(data)) + data


def blob(data):
    return struct.pack(">I", len(data)) + data


def listed(items):
    items = list(items)
    return struct.pack(">I", len(items)) + b"".join(items)


def pairs(mapping):
    return listed(string(key) + string(value) for key, value in mapping.items())


def spec(offset):
    if isinstance(offset, Since):
        return struct.pack(">Hq", 5, offset.unix_ms)
    if isinstance(offset, int):
        return struct.pack(">HQ", 4, offset)
    return struct.pack(">H", [None, FIRST, LAST, NEXT].index(offset))


def entry(message):
    if isinstance(message, Batch):
        header = struct.pack(">BHI", 0x80 | message.compression << 4, message.count, message.unpacked_size)
        return header + blob(message.data)
    return blob(message)


class Reader:
    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, count):
        self.at += count
        assert self.at <= len(self.data), f"the fields end early: {self.data[:200]!r}"
        return self.data[self.at - count : self.at]

    def numbers(self, layout):
        return struct.unpack(">" + layout, self.take(struct.calcsize(">" + layout)))

    def number(self, layout):
        return self.numbers(layout)[0]

    def string(self):
        return self.take(self.number("H")).decode()

    def list(self, item):
        return [item() for _ in range(self.number("I"))]

    def pairs(self):
        return dict(self.list(lambda: (self.string(), self.string())))

    def entry(self):
        if self.data[self.at] < 0x80:
            return self.take(self.number("I"))
        kind, count, unpacked_size, size = self.numbers("BHII")
        return Batch(kind >> 4 & 7, count, unpacked_size, self.take(size))

    def end(self):
        assert self.at == len(self.data), f"spare bytes after {self.at}: {self.data[:200]!r}"


class Chunk:
    """`entries` are messages and `Batch`es. `committed` is set only by version 2 of Deliver."""

    def __init__(self, reader, committed):
        magic, kind, entries, self.count, self.timestamp, self.epoch = reader.numbers("BBHIqQ")
        self.offset, crc, size, self.trailer_size, self.bloom_size = reader.numbers("QIIIB3x")
        body = Reader(reader.take(size))
        assert (magic, kind, crc) == (0x50, 0, zlib.crc32(body.data))
        self.entries, self.committed = [body.entry() for _ in range(entries)], committed
        body.end()
        assert self.count == sum(one.count if isinstance(one, Batch) else 1 for one in self.entries)

    def messages(self):
        return [
            each for one in self.entries for each in (one.messages() if isinstance(one, Batch) else [one])
        ]

    def records(self):
        return list(enumerate(self.messages(), self.offset))

    def __repr__(self):
        return f"<{self.count} messages at {self.offset}>"


class Frame:
    """A frame from the server. `id` is that of a publisher or a subscription."""

    correlation_id = code = id = None

    def __init__(self, data):
        reader = Reader(data)
        key, self.version = reader.numbers("HH")
        self.key, self.is_response = Key(key & 0x7FFF), key >= 0x8000
        (self._response if self.is_response else self._command)(reader)
        reader.end()

    def _command(self, reader):
        match self.key:
            case Key.PUBLISH_CONFIRM:
                self.id = reader.number("B")
                self.outcomes = reader.list(lambda: (reader.number("Q"), Code.OK))
            case Key.PUBLISH_ERROR:
                self.id = reader.number("B")
                self.outcomes = reader.list(lambda: (reader.number("Q"), Code(reader.number("H"))))
            case Key.DELIVER:
                self.id = reader.number("B")
                self.chunk = Chunk(reader, reader.number("Q") if self.version == 2 else None)
            case Key.METADATA_UPDATE:
                self.code, self.stream = Code(reader.number("H")), reader.string()
            case Key.TUNE:
                self.frame_max, self.heartbeat = reader.numbers("II")
            case Key.CLOSE:
                self.correlation_id, self.code = reader.number("I"), Code(reader.number("H"))
                self.reason = reader.string()
            case Key.CONSUMER_UPDATE:
                self.correlation_id, self.id, self.active = reader.numbers("IB?")

    def _response(self, reader):
        if self.key == Key.CREDIT:
            self.code, self.id = Code(reader.number("H")), reader.number("B")
            return
        self.correlation_id = reader.number("I")
        if self.key == Key.METADATA:
            self.brokers = dict(
                reader.list(lambda: (reader.number("H"), (reader.string(), reader.number("I"))))
            )
            self.streams = reader.list(
                lambda: (reader.string(), *reader.numbers("HH"), reader.list(lambda: reader.number("H")))
            )
            return
        self.code = Code(reader.number("H"))
        match self.key:
            case Key.PEER_PROPERTIES:
                self.properties = reader.pairs()
            case Key.OPEN if self.code == Code.OK:
                self.properties = reader.pairs()
            case Key.SASL_HANDSHAKE | Key.ROUTE | Key.PARTITIONS:
                self.names = reader.list(reader.string)
            case Key.QUERY_OFFSET | Key.QUERY_PUBLISHER_SEQUENCE:
                self.number = reader.number("Q")
            case Key.RESOLVE_OFFSET_SPEC:
                self.offset_type, self.number = reader.numbers("HQ")
            case Key.COMMAND_VERSIONS:
                self.versions = reader.list(lambda: reader.numbers("HHH"))
            case Key.STREAM_STATS:
                self.stats = dict(reader.list(lambda: (reader.string(), reader.number("q"))))

    def __repr__(self):
        return f"<{vars(self)!s:.300}>"
