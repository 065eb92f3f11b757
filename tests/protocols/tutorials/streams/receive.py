"""Hello world, the consumer."""

import asyncio

from client import LOGIN, RETENTION
from rstream import Consumer, ConsumerOffsetSpecification, OffsetType


async def main():
    async with Consumer(**LOGIN) as consumer:
        await consumer.create_stream("hello", RETENTION, exists_ok=True)
        start = ConsumerOffsetSpecification(OffsetType.FIRST)
        await consumer.subscribe(
            "hello", lambda body, _: print(f"received {body.decode()}"), offset_specification=start
        )
        await consumer.run()


asyncio.run(main())
