"""Operator calls in both directions between this build and the previous release."""

import subprocess
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from kit.cluster import Node
from kit.http import http
from kit.releases import small_cluster
from kit.wait import eventually

from .stored import connect
from .stored_groups import DUE_AT, GROUPED, get, groups, publish, put


def call(node: Node, method: str, path: str, body: Any = None) -> Any:
    status, response = http(node, method, path, body)
    assert status in (200, 201, 204), (method, path, status, response)
    return response


def check_calls_on_all_nodes(asked: Node, other: Node) -> None:
    vhost = f"of-{other.name}"
    call(asked, "PUT", f"/vhosts/{vhost}")
    channel = connect(other, vhost).channel()
    channel.confirm_delivery()
    channel.queue_declare("jobs", durable=True)
    channel.queue_bind("jobs", "amq.direct", "key")
    channel.basic_publish("amq.direct", "key", b"")
    channel.basic_consume("jobs", lambda *_: None, consumer_tag="worker", arguments={"x-priority": 3})

    def connections() -> Any:
        return call(asked, "GET", f"/vhosts/{vhost}/connections")

    def counted(path: str, counter: str) -> Any:
        return call(asked, "GET", path).get("message_stats", {}).get(counter)

    [connection] = eventually(connections, "the connection is listed")
    assert connection["node"].endswith(other.name)
    assert connection["client_properties"]["product"] == "Pika Python Client Library"
    [consumer] = eventually(lambda: call(asked, "GET", f"/consumers/{vhost}"), "the consumer is listed")
    assert (consumer["consumer_tag"], consumer["arguments"]) == ("worker", {"x-priority": 3})
    eventually(lambda: counted(f"/exchanges/{vhost}/amq.direct", "publish_in") == 1, "the exchange's count")
    eventually(lambda: counted(f"/vhosts/{vhost}", "publish") == 1, "the virtual host's count")
    assert call(asked, "GET", f"/nodes/{connection['node']}")["mem_used"] > 0
    attempts = call(asked, "GET", f"/auth/attempts/{connection['node']}")
    assert any(row["protocol"] == "amqp091" and row["auth_attempts_succeeded"] for row in attempts)

    # The previous release ignores the filters, and cannot count its connections.
    with connect(other) as bystander:
        name = quote(connection["name"])
        assert call(asked, "GET", f"/connections/{name}")["vhost"] == vhost
        assert len(call(asked, "GET", f"/channels/{name}%20(1)")["consumer_details"]) == 1
        assert len(call(asked, "GET", f"/queues/{vhost}/jobs")["consumer_details"]) == 1
        assert len(connections()) == 1 and bystander.is_open
        assert call(asked, "GET", "/overview")["object_totals"]["connections"] >= 2

    call(asked, "DELETE", f"/connections/{quote(connection['name'])}")
    eventually(lambda: not connections(), "the connection is closed")
    last = connect(other, vhost)
    call(asked, "DELETE", f"/vhosts/{vhost}")
    with pytest.raises(Exception, match="is deleted"):
        last.sleep(60)


def check_calls_on_a_leader(asked: Node, leader: Node) -> None:
    queue = f"on-{leader.name}"
    with connect(leader) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        # A transient queue stays on the node that declares it.
        channel.queue_declare(queue, arguments=GROUPED)
        for number, tenant in enumerate("aabbc"):
            publish(channel, queue, number, tenant=tenant)
        publish(channel, queue, 5, tenant="c", x_opt_delivery_time=DUE_AT)
    assert get(asked, queue)["node"].endswith(leader.name)

    put(asked, f"/queues/%2F/{queue}/groups/pause", {"key": "a"})
    put(asked, f"/queues/%2F/{queue}/groups/limits", {"key": "a", "rate": 0.5})
    paused = groups(asked, queue)["a"]
    assert (paused["state"], paused["rate"], paused["messages_ready"]) == ("paused", 0.5, 2)
    assert call(asked, "POST", f"/queues/%2F/{queue}/groups/purge", {"key": "b"})["purged"] == 2

    [scheduled] = get(asked, f"{queue}/scheduled")["messages"]
    call(asked, "DELETE", f"/queues/%2F/{queue}/scheduled/{scheduled['position']}")
    path = f"/warren/queues/%2F/{queue}"
    first = f"{path}/messages/{call(asked, 'GET', f'{path}/messages')['messages'][0]['position']}"
    assert [http(asked, "DELETE", first)[0] for _ in range(2)] == [204, 404]
    call(asked, "PUT", f"/queues/%2F/from-{leader.name}", {"durable": True})
    assert call(asked, "POST", f"{path}/move", {"to": {"routing_key": f"from-{leader.name}"}})["moved"] == 2


def check_plans_on_an_old_leader(binary: Path, new: Node, old: Node) -> None:
    queue = f"on-{old.name}"
    with connect(old) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        publish(channel, queue, 6, tenant="d")
    call(new, "PUT", "/queues/%2F/limited", {"durable": True, "arguments": {"x-max-length": 5}})

    # Release 0.4.0 would ignore the filter, and move every message.
    move = [str(binary), "move", queue, "--to", "limited", "--original-queue", "other"]
    done = subprocess.run(
        [*move, "--node", f"http://127.0.0.1:{old.http_port}"], capture_output=True, text=True, check=False
    )
    assert (done.returncode, "requires a node of release" in done.stderr) == (1, True), done

    path = f"/warren/preview/queues/%2F/{queue}"
    warnings = call(new, "POST", f"{path}/move", {"to": {"routing_key": "limited"}})["warnings"]
    assert any("may push messages out" in warning for warning in warnings), warnings
    assert call(new, "POST", f"{path}/purge", {})["removes_data"]


@pytest.mark.limit(300)
def test_operator_calls_work_in_both_directions(binary: Path, previous_release: Path, tmp_path: Path) -> None:
    with small_cluster(previous_release, tmp_path) as cluster:
        new, old = cluster.nodes[0], cluster.nodes[-1]
        cluster.binary = Path(binary)
        new.restart()
        cluster.wait_ready()
        for asked, other in ((new, old), (old, new)):
            check_calls_on_all_nodes(asked, other)
            check_calls_on_a_leader(asked, other)
        check_plans_on_an_old_leader(binary, new, old)

        for number, asked in enumerate((new, old), 1):

            def states(asked: Node = asked, number: int = number) -> list[str]:
                return [row["state"] for row in call(asked, "POST", f"/warren/compactions/{number}", {})]

            eventually(lambda: states() == ["done"] * 3, "every node has compacted", 120)
