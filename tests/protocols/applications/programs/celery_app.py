"""A Celery application. Run the module to publish, or pass it to `celery worker`."""

import logging
import time

import jobs
from celery import Celery, signals

app = Celery("celery_app", broker=jobs.URL)


@app.task(name="work")
def work(job):
    time.sleep(jobs.remaining_s(job))
    jobs.record("done", job=job)


@signals.task_received.connect
def record_delivery(request, **_):
    jobs.record("received", job=request.args[0], redelivered=request.delivery_info["redelivered"])


@signals.after_setup_logger.connect
def record_errors(logger, **_):
    logger.addHandler(jobs.ErrorRecorder())


def publish():
    record_errors(logging.getLogger())
    while True:
        job = jobs.new_job()
        try:
            work.delay(job)
            jobs.record("sent", job=job)
        except Exception as error:
            jobs.record("failed", job=job, detail=repr(error))
        time.sleep(jobs.INTERVAL_S)


if __name__ == "__main__":
    publish()
