"""Handles Ctrl+C between two events of pika's loop.

Python's default handler raises KeyboardInterrupt wherever the program is. Inside pika that can leave a frame
half processed, and inside a finalizer the exception is discarded.
"""

import signal

POLL_INTERVAL_S = 0.1


def stop_on_interrupt(connection, channel):
    """Makes `channel.start_consuming()` return after Ctrl+C. A second Ctrl+C kills the program."""
    interrupted = False

    def on_interrupt(*_):
        nonlocal interrupted
        interrupted = True
        signal.signal(signal.SIGINT, signal.SIG_DFL)

    def poll():
        if interrupted:
            channel.stop_consuming()
        else:
            connection.add_timeout(POLL_INTERVAL_S, poll)

    signal.signal(signal.SIGINT, on_interrupt)
    poll()
