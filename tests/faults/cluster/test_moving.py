"""Messages that operators move while nodes die: each is found at least once."""

import threading

import pytest
from kit import amqp
from kit.http import http
from kit.wait import eventually


def connected(cluster):
    for node in cluster.running():
        try:
            client = amqp.Client(*node.address)
            client.login()
            client.channel(1)
            return client
        except OSError:
            continue
    raise OSError("no node answers")


class Mover(threading.Thread):
    """Moves a queue in small pieces, and asks again whatever fails."""

    def __init__(self, node, source, target):
        super().__init__(daemon=True)
        self.node, self.path = node, f"/warren/queues/%2F/{source}"
        self.to = {"exchange": "", "routing_key": target}
        self.moved, self.failures, self.done = 0, 0, False

    def run(self):
        while not self.done:
            status, listed = http(self.node, "GET", f"{self.path}/messages?count=20")
            if status == 200 and not listed["messages"]:
                self.done = listed["next"] is None
                continue
            if status == 200:
                body = {"positions": [one["position"] for one in listed["messages"]], "to": self.to}
                status, moved = http(self.node, "POST", f"{self.path}/move", body)
            if status == 200:
                self.moved += moved["moved"]
            else:
                assert status == 503, status
                self.failures += 1


@pytest.mark.limit(300)
@pytest.mark.scale
def test_each_of_1000_messages_is_found_though_the_leader_is_killed_while_they_are_moved(cluster, size):
    client = connected(cluster)
    for queue in ("from", "to"):
        client.declare(1, queue, durable=True)
    client.call(1, "confirm.select")
    wanted = {f"m{number}".encode() for number in range(size(400, 1000))}
    client.publish_confirmed(1, "", "from", *sorted(wanted))
    client.close()
    leader = cluster.leader_of("from")
    mover = Mover(next(node for node in cluster.running() if node is not leader), "from", "to")
    mover.start()
    eventually(lambda: mover.moved >= len(wanted) // 5, "some are moved", timeout_s=60, every_s=0.01)
    leader.kill()
    assert mover.moved < len(wanted), "the leader was to die while messages are moved"
    eventually(lambda: mover.done, "everything is moved", timeout_s=120)
    client = connected(cluster)
    assert client.get_all(1, "from") == []
    found = client.get_all(1, "to")
    assert set(found) == wanted
    # Only what was under way may be there twice.
    assert len(found) <= len(wanted) + 20 * (mover.failures + 1)
    leader.start()
    leader.wait_ready()
