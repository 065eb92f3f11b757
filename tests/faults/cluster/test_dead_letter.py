"""Dead letters when nodes die: each message is in its queue or where the dead go, never nowhere."""

import time
import urllib.request

import pytest
from kit import amqp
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


@pytest.mark.limit(300)
@pytest.mark.scale
def test_every_expired_message_reaches_the_dead_letter_queue_though_the_leader_is_killed(cluster, size):
    client = connected(cluster)
    client.declare(1, "dead", durable=True)
    arguments = {"x-message-ttl": 3000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    client.declare(1, "dying", durable=True, arguments=arguments)
    client.call(1, "confirm.select")
    wanted = {f"m{number}".encode() for number in range(size(200, 2000))}
    client.publish_confirmed(1, "", "dying", *sorted(wanted))
    client.close()
    # They begin to die within these seconds; the leader dies among them.
    time.sleep(2.8)
    leader = cluster.leader_of("dying")
    leader.kill()
    found = set()
    client = connected(cluster)

    def all_found():
        found.update(client.get_all(1, "dead"))
        return found >= wanted

    eventually(all_found, "every message among the dead", timeout_s=60)
    leader.start()
    leader.wait_ready()


def test_a_transient_queue_logs_and_counts_the_dead_letters_that_a_durable_one_keeps(single):
    node = single.nodes[0]
    client = connected(single)
    client.call(1, "confirm.select")

    def dying(queue, to, durable=False, **more):
        arguments = {"x-message-ttl": 50, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": to}
        client.declare(
            1,
            queue,
            durable=durable,
            arguments=arguments | {f"x-{key}": value for key, value in more.items()},
        )

    dying("loop", "loop")
    dying("nowhere", "no such queue")
    dying("refused", "full")
    client.declare(1, "full", durable=True, arguments={"x-max-length": 0, "x-overflow": "reject-publish"})
    keeps = {"queue-type": "quorum", "overflow": "reject-publish", "dead-letter-strategy": "at-least-once"}
    dying("kept", "kept", durable=True, **keeps)
    client.declare(1, "poison", durable=True, arguments={"x-queue-type": "quorum", "x-delivery-limit": 0})
    for queue in ("loop", "nowhere", "refused", "kept", "poison"):
        client.publish_confirmed(1, "", queue, b"1", b"2")
    for _ in range(2):
        client.send(1, "basic.reject", delivery_tag=client.get(1, "poison").delivery_tag, requeue=True)
    metrics = f"http://127.0.0.1:{node.metrics_port}/metrics"

    def counted():
        lines = urllib.request.urlopen(metrics, timeout=10).read().decode().splitlines()
        values = dict(line.split() for line in lines if line.startswith("warren_") and "{" not in line)
        names = [f"dead_letters_dropped_{cause}" for cause in ("circle", "unroutable", "refused")]
        counts = [values[f"warren_{name}_total"] for name in (*names, "messages_dropped_undeliverable")]
        return counts == ["2", "2", "2", "0"]

    eventually(counted, "two dead letters of each kind")
    eventually(lambda: "parked a message" in node.log_path.read_text(), "the poison message is parked")
    told = [line for line in node.log_path.read_text().splitlines() if "WARN" in line and "losses" in line]
    for queue in ("loop", "nowhere", "refused"):
        # Once in a while, not for each.
        assert len([line for line in told if f'queue="{queue}"' in line and "dropped a message" in line]) == 1
    assert any('queue="kept"' in line and "retaining a dead letter" in line for line in told)
    client.close()
