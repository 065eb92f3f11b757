"""An aio-pika application: `aio_pika_app.py publisher|worker`."""

import asyncio
import logging
import sys

import aio_pika
import jobs


async def publish(channel, queue):
    while True:
        job = jobs.new_job()
        try:
            await channel.default_exchange.publish(aio_pika.Message(job.encode()), queue.name)
            jobs.record("sent", job=job)
        except Exception as error:
            jobs.record("failed", job=job, detail=repr(error))
        await asyncio.sleep(jobs.INTERVAL_S)


async def work(message):
    job = message.body.decode()
    jobs.record("received", job=job, redelivered=message.redelivered)
    async with message.process():
        await asyncio.sleep(jobs.remaining_s(job))
        jobs.record("done", job=job)


async def main(role):
    connection = await aio_pika.connect_robust(jobs.URL)
    channel = await connection.channel()
    # RabbitMQ 4.3 refuses the library's default, a shared transient queue.
    queue = await channel.declare_queue("aio-pika", durable=True)
    if role == "publisher":
        await publish(channel, queue)
    else:
        await queue.consume(work)
        await asyncio.Future()


if __name__ == "__main__":
    logging.basicConfig(handlers=[logging.StreamHandler(), jobs.ErrorRecorder()])
    asyncio.run(main(sys.argv[1]))
