"""The jobs and event records of the Python applications. `../clients.py` describes both."""

import json
import logging
import os
import time

URL = os.environ["BROKER_URL"]
INTERVAL_S = int(os.environ["INTERVAL_MS"]) / 1000


def new_job():
    return f"job-{os.environ['GROUP']}-{int(time.time() * 1000) + int(os.environ['JOB_MS'])}"


def remaining_s(job):
    return max(0, int(job.rpartition("-")[2]) / 1000 - time.time())


def record(kind, **fields):
    # Celery replaces `sys.stdout`, and its processes share the pipe.
    os.write(1, f"event {json.dumps({'kind': kind, 'time': time.time(), **fields})}\n".encode())


class ErrorRecorder(logging.Handler):
    """Records a library's warnings and errors."""

    # Deprecations, and Celery's warning that an event was slow to arrive.
    IGNORED = ("py.warnings", "celery.events.state")

    def emit(self, entry):
        if entry.levelno >= logging.WARNING and entry.name not in self.IGNORED:
            record("error", detail=entry.getMessage())
