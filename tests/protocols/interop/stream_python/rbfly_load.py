"""The load program for rbfly; see test_stream_clients.py. The client reconnects and resends by itself."""

import asyncio
import itertools
import logging
import sys

import rbfly.streams as rbs

role, stream, port = sys.argv[1:]


class Reconnections(logging.Handler):
    """rbfly has no callback for a lost connection, but it logs each attempt to connect."""

    attempts = 0

    def emit(self, record):
        if record.msg == "connecting...":
            self.attempts += 1
            if self.attempts > 1:
                print("disconnected")


async def publish(client):
    async with client.publisher(stream, name="load") as publisher:
        for number in itertools.count(1):
            await publisher.send(b"%d" % number)
            print(f"confirmed {number}")


async def consume(client):
    async for body in client.subscribe(stream, offset=rbs.Offset.FIRST):
        print(f"received {rbs.get_message_ctx().stream_offset} {int(body)}")


logging.getLogger("rbfly.cm").setLevel(logging.INFO)
logging.getLogger("rbfly.cm").addHandler(Reconnections())
run = rbs.connection(publish if role == "publish" else consume)
asyncio.run(run(rbs.streams_client(f"rabbitmq-stream://guest:guest@127.0.0.1:{port}")))
