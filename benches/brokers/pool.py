"""Starts the clusters, and keeps shared ones until a case needs another layout."""

import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from . import nats, rabbitmq, warren
from .broker import Broker, Contender, Layout
from .tools import Tools


class Pool:
    def __init__(self, tools: Tools) -> None:
        self.tools, self.stack = tools, ExitStack()
        self.shared: dict[tuple[Contender, Layout], Broker] = {}

    def __enter__(self) -> "Pool":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.shared.clear()
        self.stack.close()

    @contextmanager
    def broker(self, contender: Contender, layout: Layout) -> Iterator[Broker]:
        if any(layout != running for _, running in self.shared):
            self.close()
        with ExitStack() as stack:
            broker = self.shared.get((contender, layout)) or self.start(stack, contender, layout)
            if layout.is_shared and not (layout.is_fresh and contender.binary):
                self.shared[contender, layout] = broker
                self.stack.push(stack.pop_all())
            yield broker

    def start(self, stack: ExitStack, contender: Contender, layout: Layout) -> Broker:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="warren-benches-"))).resolve()
        if contender.binary:
            return warren.start(stack, self.tools, directory, layout, contender.binary)
        start = {"rabbitmq": rabbitmq.start, "nats": nats.start}[contender.kind]
        return start(stack, self.tools, directory, layout)
