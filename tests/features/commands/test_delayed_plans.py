"""A plan reports the messages that a delayed-message or recent history exchange holds."""

import pytest
from kit.http import http
from kit.wait import eventually

from .definitions import Place, binding, exchange, queue

LATER = exchange("later", "x-delayed-message", x_delayed_type="direct")
BOUND = {
    "exchanges": [LATER | {"auto_delete": True}],
    "queues": [queue("jobs")],
    "bindings": [binding("later", "jobs", "job")],
}


@pytest.fixture
def place(node, run):
    with Place(node, run) as made:
        yield made


def hold(place, document):
    """Applies the document, and publishes two delayed messages that match no binding. Returns the loss."""
    place("apply", document)
    place.client.publish_confirmed(1, "later", "other", b"a", b"b", headers={"x-delay": 3_600_000})
    return f"exchange 'later' in vhost '{place.vhost}': the deletion removes 2 delayed messages"


def preview(place, path):
    status, plan = http(place.node, "DELETE", "/warren/preview" + path.format(place.vhost))
    assert status == 200, plan
    return plan


@pytest.mark.parametrize(
    "path", ["/exchanges/{}/later", "/queues/{}/jobs", "/bindings/{}/e/later/q/jobs/job"]
)
def test_a_deletion_that_takes_the_exchange_reports_its_messages(place, path):
    loss = hold(place, BOUND)
    plan = preview(place, path)
    assert (plan["removes_data"], plan["messages_removed"], loss in plan["losses"]) == (True, 2, True), plan
    assert http(place.node, "DELETE", f"{path.format(place.vhost)}?plan={plan['plan']}")[0] == 204
    assert place.names("exchanges") == set()


def test_an_exchange_that_stays_loses_nothing(place):
    hold(place, BOUND)
    assert preview(place, "/exchanges/{}/later?if-unused=true")["losses"] == []


def test_the_plan_to_delete_a_vhost_counts_them(place):
    hold(place, {"exchanges": [LATER]})
    plan = preview(place, "/vhosts/{}")
    assert plan["messages_removed"] == 2
    assert "this removes 2 delayed messages from exchanges" in plan["losses"]


@pytest.mark.parametrize(
    ("before", "after"),
    [({"exchanges": [LATER]}, {"exchanges": []}), (BOUND, BOUND | {"bindings": []})],
    ids=["exchange", "last binding"],
)
def test_pruning_them_needs_force(place, before, after):
    loss = hold(place, before)
    done = place("apply", after, "--prune", status=1)
    assert (loss in done.out + done.err, "--force" in done.err) == (True, True), done
    assert preview(place, "/exchanges/{}/later")["messages_removed"] == 2
    place("apply", after, "--prune --force")
    assert preview(place, "/vhosts/{}")["messages_removed"] == 0


def test_an_empty_exchange_is_pruned_without_force(place):
    place("apply", {"exchanges": [LATER]})
    place.converge({"exchanges": []}, "--prune")
    assert place.names("exchanges") == set()


def test_a_plan_reports_a_recent_history(place):
    place("apply", {"exchanges": [exchange("news", "x-recent-history", x_recent_history_length=2)]})
    place.client.publish_confirmed(1, "news", "", b"a", b"b", b"c")
    loss = f"exchange 'news' in vhost '{place.vhost}': the deletion removes 2 recent messages"
    eventually(lambda: loss in preview(place, "/exchanges/{}/news")["losses"], "the plan counts them")
    assert "this removes 2 recent messages from exchanges" in preview(place, "/vhosts/{}")["losses"]
    done = place("apply", {"exchanges": []}, "--prune", status=1)
    assert loss in done.out + done.err
    place("apply", {"exchanges": []}, "--prune --force")
    assert place.names("exchanges") == set()
