"""A migration accepts RabbitMQ 3's settings, running shovels, paused queues and stale statistics."""

import contextlib
from collections.abc import Callable
from typing import Any

import pytest
from kit.wait import eventually

from .test_migration import migrate, place
from .test_migration_counts import PluginNode

pytestmark = pytest.mark.parametrize("old", ["warren"], indirect=True)


class Edited(PluginNode):
    """The old broker's HTTP API, with responses that `edit` may change."""

    def __init__(self, old: Any, edit: Callable[[str, Any], None]) -> None:
        self.edit = edit
        super().__init__(old, "a", [])
        self.place = [old.uri, "--http", f"http://127.0.0.1:{self.server_port}"]

    def respond(self, path: str) -> tuple[int, Any]:
        if path == "/config/effective":
            return 404, None
        status, body = self.old.http("GET", path)
        self.edit(path, body)
        return status, body


def test_the_settings_of_rabbitmq_3_are_accepted(binary: Any, old: Any, new: Any, name: str) -> None:
    def edit(path: str, body: Any) -> None:
        if path == "/definitions":
            body["product_name"] = "RabbitMQ"
            body["queues"][0]["arguments"]["x-queue-version"] = 1
            for policy, priority, keys in ("aws", 1, {"ha-mode": "all"}), ("cap", 0, {"max-length": 9}):
                value = {"pattern": ".*", "apply-to": "queues", "priority": priority, "definition": keys}
                body["parameters"].append(
                    {"vhost": "/", "component": "operator_policy", "name": policy, "value": value}
                )

    old.declare(name)
    with contextlib.closing(Edited(old, edit)) as api:
        plan = migrate(new, binary, "plan", *api.place)
        assert "no effect in these policies: aws." in plan and f"removed from these queues: {name}." in plan
        migrate(new, binary, "start", *api.place)
    new.declare(name, **{"x-queue-version": 1})
    new.declare("quorum", **{"x-queue-type": "quorum"})
    policies = [new.http("GET", f"/queues/%2F/{queue}")[1]["operator_policy"] for queue in (name, "quorum")]
    assert policies == ["aws", "cap"]


def test_a_plan_names_a_paused_queue_and_no_unused_backend(
    binary: Any, old: Any, new: Any, name: str
) -> None:
    old.declare(name)
    assert old.cluster.nodes[0].ask("queues", "pause", name)[0] == 0
    eventually(lambda: old.http("GET", "/queues")[1][0]["state"] == "paused", "the listing shows the pause")
    plan = migrate(new, binary, "plan", *place(old))
    assert f"paused on the old broker: {name}." in plan and "backends" not in plan


@pytest.mark.limit(240)
def test_finish_outlasts_stale_statistics_and_names_the_old_shovels(
    binary: Any, old: Any, new: Any, name: str
) -> None:
    # `finish` polls every 2 s, and gives up on a stalled link after 30 s.
    stale_polls = 0

    def edit(path: str, body: Any) -> None:
        nonlocal stale_polls
        if path.startswith("/queues") and "state" in path and stale_polls:
            stale_polls -= 1
            body[0]["messages"] = 5

    old.declare(name)
    assert old.shovel("own", src_uri=old.uri, dest_uri="amqp://", src_queue="in", dest_queue=name)[0] == 201
    old.state("own", "running")
    with contextlib.closing(Edited(old, edit)) as api:
        migrate(new, binary, "start", *api.place)
        stale_polls = 19
        report = migrate(new, binary, "finish")
    assert stale_polls == 0 and "Waiting for the old broker's statistics" in report
    assert "still run on the old broker: Shovel own." in report
