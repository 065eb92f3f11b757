"""The load program for rstream; see test_stream_clients.py. The client reconnects by itself."""

import asyncio
import itertools
import sys

import rstream
from rstream.recovery import BackOffRecoveryStrategy

role, stream, port = sys.argv[1:]
OPTIONS = {
    "host": "127.0.0.1",
    "port": int(port),
    "username": "guest",
    "password": "guest",
    "on_close_handler": lambda _: print("disconnected"),
    "recovery_strategy": BackOffRecoveryStrategy(jitter=1),
}


async def publish():
    async with rstream.Producer(**OPTIONS) as producer:
        for number in itertools.count(1):
            message = rstream.RawMessage(bytes(rstream.AMQPMessage(body=b"%d" % number)), number)
            while True:
                try:
                    await producer.send_wait(stream, message, publisher_name="load", timeout=30)
                    break
                except (rstream.ServerError, OSError) as error:
                    print(f"retrying after {error!r}")
                    await asyncio.sleep(0.2)
            print(f"confirmed {number}")


async def consume():
    async with rstream.Consumer(**OPTIONS) as consumer:
        await consumer.subscribe(
            stream,
            lambda message, context: print(f"received {context.offset} {int(message.body)}"),
            decoder=rstream.amqp_decoder,
            offset_specification=rstream.ConsumerOffsetSpecification(rstream.OffsetType.FIRST),
        )
        await consumer.run()


asyncio.run(publish() if role == "publish" else consume())
