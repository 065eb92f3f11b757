"""How long publishers wait for each confirm, and what is promised of that."""

import time

from kit.ledger import make_body

from .verdict import percentile
from .workload import Client, leave

EVERY_S = 0.02
P99_S = 0.3
LONGEST_S = 2.0
PATIENCE_S = 150.0  # longer than a scenario hurts a node


class OneByOne(Client):
    """Publishes to its queues in turn, each message when the one before is confirmed; stays at its node."""

    def __init__(self, number, node, queues, history):
        super().__init__(f"one by one at {node}", [node], history, number)
        self.number, self.queues, self.next = number, queues, 0
        self.waits = []  # (published at, seconds, queue)
        self.trouble = []  # what else happened to it

    def live(self):
        client = self.open()
        client.call(1, "confirm.select")
        self.connection = self.history.connect(self.name, self.node.name)
        while not self.stopping.is_set():
            began = time.monotonic()
            queue = self.queues[self.next % len(self.queues)]
            message = self.number, self.next
            self.next += 1
            self.history.published[message] = (began, queue, self.connection)
            try:
                client.publish(1, "", queue, make_body(*message, 200), delivery_mode=2)
                self._wait(client, message)
            except Exception as error:
                self.trouble.append(f"lost its connection after {time.monotonic() - began:.1f} s: {error}")
                raise
            finally:
                self.waits.append((began, time.monotonic() - began, queue))
            self.stopping.wait(max(0.0, began + EVERY_S - time.monotonic()))
        leave(client)

    def _wait(self, client, message):
        """Until the message is confirmed."""
        while (got := client.recv(timeout_s=PATIENCE_S)).name != "basic.ack":
            if got.name == "basic.nack":
                self.trouble.append("was refused a message")
                self.history.nacked[message] = time.monotonic()
                return
            if got.name == "connection.blocked":
                self.trouble.append(f"was blocked: {got.reason}")
            elif got.name != "connection.unblocked":
                raise EOFError(str(got))
        self.history.confirmed[message] = time.monotonic()

    def summary(self, since=0.0, until=float("inf")):
        """The waits of what was published in that time, in a line."""
        waits = sorted(seconds for at, seconds, _ in self.waits if since <= at < until)
        if not waits:
            return "no confirms"
        p50, p99 = percentile(waits, 0.5), percentile(waits, 0.99)
        return (
            f"{len(waits)} confirms, p50 {p50 * 1000:.0f} ms, p99 {p99 * 1000:.0f} ms, "
            f"longest {waits[-1] * 1000:.0f} ms"
        )

    def broken(self):
        """What was promised and not kept."""
        waits = sorted(seconds for _, seconds, _ in self.waits)
        if not waits:
            yield f"a publisher at {self.node} published nothing"
            return
        p99 = percentile(waits, 0.99)
        if p99 >= P99_S:
            yield f"a publisher at {self.node} waits {p99 * 1000:.0f} ms at p99"
        if waits[-1] >= LONGEST_S:
            yield f"a publisher at {self.node} waits {waits[-1]:.1f} s"
        for trouble in dict.fromkeys(self.trouble):
            yield f"a publisher at {self.node} {trouble}"
