"""Offset tracking, the consumer: resumes after its stored offset, and stops at the next marker."""

import asyncio

from client import LOGIN, RETENTION
from rstream import Consumer, ConsumerOffsetSpecification, OffsetNotFound, OffsetType, amqp_decoder


async def main():
    offsets, done = [], asyncio.Event()

    async def on_message(message, context):
        if done.is_set():
            return
        offsets.append(context.offset)
        if len(offsets) % 10 == 0 or message.body == b"marker":
            await consumer.store_offset("tracked", "tutorial", context.offset)
        if message.body == b"marker":
            done.set()

    async with Consumer(**LOGIN) as consumer:
        await consumer.create_stream("tracked", RETENTION, exists_ok=True)
        try:
            first = await consumer.query_offset("tracked", "tutorial") + 1
        except OffsetNotFound:
            first = 0
        start = ConsumerOffsetSpecification(OffsetType.OFFSET, first)
        await consumer.subscribe(
            "tracked",
            on_message,
            decoder=amqp_decoder,
            offset_specification=start,
            subscriber_name="tutorial",
        )
        await done.wait()
    print(f"consumed {len(offsets)} from {offsets[0]} to {offsets[-1]}")


asyncio.run(main())
