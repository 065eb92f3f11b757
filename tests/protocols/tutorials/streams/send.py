"""Hello world, the producer. It does not wait for a confirm."""

import asyncio

from client import LOGIN, RETENTION
from rstream import Producer


async def main():
    async with Producer(**LOGIN) as producer:
        await producer.create_stream("hello", RETENTION, exists_ok=True)
        await producer.send("hello", b"Hello World!")


asyncio.run(main())
