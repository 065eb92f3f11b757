"""RabbitMQ's observations, as one compressed JSON file per part. Read one with `xzcat`."""

import hashlib
import json
import lzma
from pathlib import Path
from typing import Any

from .part import Steps

FOLDER = Path(__file__).parent / "recordings"


def save(part: str, version: str, cases: dict[str, Steps], observations: dict[str, Any]) -> None:
    recorded = {name: {"digest": digest(cases[name]), "observed": observations[name]} for name in cases}
    text = json.dumps({"rabbitmq_version": version, "cases": recorded}, separators=(",", ":"))
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{part}.json.xz").write_bytes(lzma.compress(text.encode()))


def load(part: str, cases: dict[str, Steps]) -> dict[str, Any]:
    """The observations by case. Fails if a case has changed since it was recorded."""
    recorded = json.loads(lzma.decompress((FOLDER / f"{part}.json.xz").read_bytes()))["cases"]
    for name, steps in cases.items():
        if recorded.get(name, {}).get("digest") != digest(steps):
            raise LookupError(
                f"{name} has no current recording: run ./warren.sh qualify compare -- {part} --record"
            )
    return {name: recorded[name]["observed"] for name in cases}


def digest(steps: Steps) -> str:
    return hashlib.sha256(ascii(steps).encode()).hexdigest()[:8]
