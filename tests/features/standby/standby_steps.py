"""Steps that several tests of this suite share."""

import contextlib

import pytest
from kit import amqp, standby
from kit.load import LOST


@contextlib.contextmanager
def connected(target, **login):
    """Yields a connection to a node or cluster, with channel 1 in confirm mode."""
    client = amqp.Client(*standby.node_of(target).address, timeout_s=30).login(**login)
    try:
        client.confirm_channel(1)
        yield client
        with contextlib.suppress(*LOST):
            client.close()
    finally:
        client.abort()


def fill(target, queue, bodies, arguments=None, **properties):
    """Declares a durable queue, and publishes to it with confirms."""
    with connected(target) as client:
        client.declare(1, queue, durable=True, arguments=arguments or {})
        client.publish_confirmed(1, "", queue, *bodies, delivery_mode=2, **properties)


def take_all(target, queue):
    """Consumes a queue's ready messages, and returns the deliveries."""
    with connected(target) as client:
        count = client.ready(1, queue)
        client.consume(1, queue, no_ack=True)
        return client.deliveries(count)


def bodies_of(target, queue):
    return [delivery.body for delivery in take_all(target, queue)]


def numbered(prefix, count):
    return [f"{prefix}-{number}".encode() for number in range(count)]


def assert_refuses_clients(cluster):
    for node in cluster.running():
        with pytest.raises(LOST), connected(node):
            pass


def assert_equal(follower):
    """Runs `warren standby verify`, and returns its result."""
    result = standby.succeed(follower, "verify")
    assert (result["equal"], result["definitions_differ"], result["differing_shards"]) == (True, False, [])
    return result


def pairing(cluster):
    """Returns the part of the status that a refused command must not change."""
    status = standby.status(cluster)
    return {key: status[key] for key in ("state", "epoch", "peer", "max_lag_ms")}


def assert_refused(target, *arguments, cause, code=1, watched=(), **options):
    """Checks that a command fails with `cause`, prints no result, and changes no cluster's pairing."""
    clusters = [target, *watched]
    before = [pairing(cluster) for cluster in clusters]
    done = standby.run(target, *arguments, "--output", "json", **options)
    assert (done.returncode, done.stdout) == (code, ""), done.stderr
    assert cause in done.stderr, done.stderr
    assert [pairing(cluster) for cluster in clusters] == before
    return done.stderr
