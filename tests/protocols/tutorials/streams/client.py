"""The connection options that the Python programs share."""

import os

PORT = int(os.environ.get("STREAM_PORT", "5552"))
LOGIN = {"host": "localhost", "port": PORT, "username": "guest", "password": "guest"}
RETENTION = {"max-length-bytes": 5_000_000_000}
