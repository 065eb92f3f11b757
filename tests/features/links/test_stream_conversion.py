"""A stream that `warren migrate` copies from Warren with AMQP 0-9-1."""

import pytest
from kit.amqp10_codec import Message, ULong, message

from .migration_brokers import stream_client


@pytest.mark.parametrize("migration", ["warren"], indirect=True)
def test_amqp10_messages_arrive_unchanged_without_the_stream_protocol(migration):
    payload = message(b"m", subject="s", message_id=ULong(9))
    with stream_client(migration.old) as client:
        client.publisher(client.create("s")).store(payload)
    migration.old.fill("s", payload)
    migration.run("start", "--stream-address", "none")
    with stream_client(migration.new) as client:
        copies = client.subscribe("s").take(2)
    assert [Message.decode(copy).bare for copy in copies] == [Message.decode(payload).bare] * 2
