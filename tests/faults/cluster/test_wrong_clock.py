"""A node whose wall clock is far from the majority's neither leads nor expires messages."""

import time
from datetime import datetime

import pytest
from kit import amqp, faketime, problems
from kit import cluster as clusters
from kit.wait import eventually

QUEUES = [f"clock-{n}" for n in range(3)]
DAY_S = 86_400
LIMITS = {"x-message-ttl": DAY_S * 1000, "x-expires": DAY_S * 1000}


def set_clock(node, offset_s):
    new = node.directory / "clock.new"
    new.write_text(f"{offset_s:+d}\n")
    new.replace(node.directory / f"{node.name}.clock")


@pytest.fixture
def faked(binary, tmp_path, request):
    library = faketime.LIBRARY
    if library is None:
        pytest.skip("needs libfaketime")
    cluster = clusters.Cluster(binary, tmp_path, getattr(request, "param", 3))
    for node in cluster.nodes:
        set_clock(node, 0)
        node.options = ["--shards", "3"]
        node.variables |= {
            "LD_PRELOAD": str(library),
            "FAKETIME_TIMESTAMP_FILE": str(tmp_path / f"{node.name}.clock"),
            "FAKETIME_CACHE_DURATION": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",
            "NO_FAKE_STAT": "1",
        }
    with cluster:
        yield cluster


@pytest.mark.limit(240)
def test_a_leader_whose_clock_jumps_ahead_expires_nothing_and_is_reported(faked):
    client = amqp.Client(*faked.nodes[0].address).login()
    client.confirm_channel(1)
    for queue in QUEUES:
        client.declare(1, queue, durable=True, arguments=LIMITS)
        client.publish_confirmed(1, "", queue, b"kept", delivery_mode=2)
    client.close()
    wrong = faked.leader_of(QUEUES[0])
    good = next(node for node in faked.nodes if node is not wrong)
    local = amqp.Client(*wrong.address).login()
    local.confirm_channel(1)
    local.declare(1, "transient", exclusive=True, arguments=LIMITS)
    local.publish_confirmed(1, "", "transient", b"kept")

    def skewed():
        nodes = good.http("/api/nodes")
        return [n["name"] for n in nodes if any(issue["kind"] == "clock_skew" for issue in n["troubles"])]

    set_clock(wrong, 30 * DAY_S)
    eventually(lambda: skewed() == [wrong.name], "the skew is reported", 60)
    eventually(
        lambda: all(shard["leader"] not in (None, wrong.name) for shard in good.http("/api/warren/shards")),
        "the other nodes lead",
        60,
    )
    assert problems.reported(good, "clock_skew", wrong.name)["cure"].startswith("Correct its clock")
    client = amqp.Client(*good.address).login()
    client.channel(1)
    assert [client.get_all(1, queue) for queue in QUEUES] == [[b"kept"]] * 3
    assert local.get_all(1, "transient") == [b"kept"]
    # This difference is too small to affect leadership, and only the node that is behind reports it.
    set_clock(wrong, -20)
    problems.cleared(good, "clock_skew")
    problems.reported(good, "clock_difference", f"s behind {good.name}")
    set_clock(wrong, 0)
    problems.cleared(good, "clock_difference")


@pytest.mark.parametrize("faked", [1], indirect=True)
def test_transient_queues_keep_their_intervals_across_clock_steps(faked):
    (node,) = faked.nodes
    client = amqp.Client(*node.address).login()
    client.confirm_channel(1)
    client.declare(1, "transient", exclusive=True, arguments=LIMITS)
    client.declare(1, "durable", durable=True)

    def step(offset_s):
        def has_stepped():
            lines = [line for line in node.log_path.read_text().splitlines() if "clock has stepped" in line]
            times = [datetime.fromisoformat(line.split()[0]).timestamp() for line in lines]
            return any(abs(logged - time.time() - offset_s) < DAY_S for logged in times)

        # A shard logs the step only if its queues are open.
        client.publish_confirmed(1, "", "durable", b"")
        set_clock(node, offset_s)
        eventually(has_stepped, "the node's clock has stepped")

    def schedule(body, offset_s):
        due = {"x-opt-delivery-time": int((time.time() + offset_s) * 1000)}
        client.publish_confirmed(1, "", "transient", body, headers=due)

    def delivered():
        return eventually(lambda: client.get_all(1, "transient"), "a message is ready")

    client.publish_confirmed(1, "", "transient", b"kept")
    step(30 * DAY_S)
    assert delivered() == [b"kept"]
    schedule(b"soon", 30 * DAY_S + 2)
    assert delivered() == [b"soon"]
    step(-30 * DAY_S)
    schedule(b"tomorrow", -29 * DAY_S)
    schedule(b"soon", -30 * DAY_S + 2)
    assert delivered() == [b"soon"]
