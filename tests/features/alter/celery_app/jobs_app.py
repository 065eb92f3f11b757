"""A Celery application whose queue has the type `QUEUE_TYPE`.

As a program, it publishes numbered tasks until the file `STOP_FILE` exists.
"""

import itertools
import os
import sys
import time

from celery import Celery

app = Celery("jobs_app", broker=os.environ["BROKER_URLS"])
app.conf.update(
    task_default_queue="jobs",
    task_default_queue_type=os.environ["QUEUE_TYPE"],
    # Celery needs a topic exchange for the delayed delivery that it sets up for quorum queues.
    task_default_exchange_type="topic",
    task_acks_late=True,
    task_publish_retry_policy={"max_retries": None},
    broker_transport_options={"confirm_publish": True},
)


@app.task(name="work")
def work(job: str) -> None:
    time.sleep(0.02)
    os.write(1, f"done {job}\n".encode())


if __name__ == "__main__":
    for number in itertools.count():
        if os.path.exists(os.environ["STOP_FILE"]):
            break
        work.delay(f"{sys.argv[1]}-{number}")
        print(f"sent {sys.argv[1]}-{number}", flush=True)
        time.sleep(0.05)
