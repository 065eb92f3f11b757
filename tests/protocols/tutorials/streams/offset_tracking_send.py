"""Offset tracking, the producer: 99 messages and a marker."""

import asyncio

from client import LOGIN, RETENTION
from rstream import AMQPMessage, Producer


async def main():
    bodies, confirms = [b"hello"] * 99 + [b"marker"], asyncio.Queue()
    async with Producer(**LOGIN, default_batch_publishing_delay=0.1) as producer:
        await producer.create_stream("tracked", RETENTION, exists_ok=True)
        for body in bodies:
            await producer.send("tracked", AMQPMessage(body=body), on_publish_confirm=confirms.put_nowait)
        for _ in bodies:
            assert (await confirms.get()).is_confirmed


asyncio.run(main())
