"""A change runs exactly its previewed plan, or not at all."""

import random
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit import amqp
from kit.http import http
from kit.wait import eventually


class Site:
    """A virtual host, with a client that publishes to it."""

    def __init__(self, node):
        self.node, self.vhost = node, f"plans-{uuid.uuid4().hex[:6]}"
        assert http(node, "PUT", f"/vhosts/{self.vhost}", {})[0] == 201
        self.client = amqp.Client(*node.address).login(vhost=self.vhost)
        self.client.confirm_channel(1)

    def declare(self, queue, arguments=None):
        self.client.call(1, "queue.declare", queue=queue, durable=True, arguments=arguments or {})

    def publish(self, queue, count, tenant="acme"):
        if count:
            self.client.publish_confirmed(1, "", queue, *[b"job"] * count, headers={"tenant": tenant})

    def ready(self, queue):
        return self.client.ready(1, queue)

    def preview(self, method, path, body=None):
        status, plan = http(self.node, method, "/warren/preview" + path.removeprefix("/warren"), body)
        assert status == 200, plan
        return plan

    def execute(self, plan, method, path, body=None):
        return http(self.node, method, f"{path}?plan={plan['plan']}", body)

    def policy(self, name, definition, pattern="^jobs$", priority=0, kind="policies"):
        body = {"pattern": pattern, "definition": definition, "priority": priority, "apply-to": "queues"}
        return "PUT", f"/{kind}/{self.vhost}/{name}", body

    def policies(self):
        return {
            one["name"]: one["definition"] for one in http(self.node, "GET", f"/policies/{self.vhost}")[1]
        }

    def settings(self, queue):
        explained = http(self.node, "GET", f"/warren/queues/{self.vhost}/{queue}/explain")[1]
        return {setting["name"]: setting["value"] for setting in explained["settings"]}


@pytest.fixture
def site(node):
    made = Site(node)
    yield made
    made.client.close()
    assert http(node, "DELETE", f"/vhosts/{made.vhost}")[0] == 204


def random_change(site, rng, queues):
    """Returns a request that sets or deletes a policy, alters a queue or limits a group."""
    queue, limit = rng.choice(queues), rng.randrange(12)
    overflow = rng.choice(["drop-head", "drop-head", "reject-publish"])
    kind = rng.choice(["policy", "policy", "operator", "delete", "alter", "group"])
    pattern, name = rng.choice([".*", "^[ab]", f"^{queue}$"]), rng.choice("pqr")
    if kind == "delete" and site.policies():
        return "DELETE", f"/policies/{site.vhost}/{rng.choice(sorted(site.policies()))}", None
    if kind == "alter":
        return "POST", f"/warren/queues/{site.vhost}/{queue}/alter", {"set": {"x-max-length": limit}}
    if kind == "group":
        return "PUT", f"/queues/{site.vhost}/grouped/groups/limits", {"key": "acme", "max_length": limit // 2}
    if kind == "operator":
        return site.policy(name, {"max-length": limit + 4}, pattern, kind="operator-policies")
    definition = rng.choice([{"max-length": limit, "overflow": overflow}, {"message-ttl": 3_600_000}])
    return site.policy(name, definition, pattern, rng.randrange(3))


@pytest.mark.parametrize("seed", range(4))
def test_a_plan_equals_its_effect(site, seed):
    rng, queues, removed = random.Random(seed), ["a", "b", "c", "grouped"], 0
    for queue in queues:
        site.declare(queue, {"x-group-by": "header:tenant"} if queue == "grouped" else {})
        site.publish(queue, rng.randrange(8, 20))
    for _ in range(10):
        request = random_change(site, rng, queues)
        before, messages = {queue: site.settings(queue) for queue in queues}, sum(map(site.ready, queues))
        plan = site.preview(*request)
        assert {queue: site.settings(queue) for queue in queues} == before, request
        assert site.execute(plan, *request)[0] < 300, request

        expected = {queue: dict(settings) for queue, settings in before.items()}
        for group in plan["groups"]:
            for queue in group["queues"]:
                for setting in group["settings"]:
                    assert expected[queue].pop(setting["name"], None) == setting["before"], (request, plan)
                    if setting["after"] is not None:
                        expected[queue][setting["name"]] = setting["after"]
        assert {queue: site.settings(queue) for queue in queues} == expected, (request, plan)
        left = messages - plan["messages_removed"]
        eventually(lambda left=left: sum(map(site.ready, queues)) == left, f"{request} does {plan}")
        assert plan["removes_data"] == (left < messages), (request, plan)
        removed += messages - left
    assert removed > 0


def test_a_redefinition_stops_a_plan_and_traffic_does_not(site):
    site.declare("jobs")
    site.publish("jobs", 5)
    request = site.policy("cap", {"max-length": 2})
    plan = site.preview(*request)
    assert site.execute(plan, *site.policy("cap", {"max-length": 1}))[0] == 409

    site.client.call(1, "queue.delete", queue="jobs")
    site.declare("jobs")
    site.publish("jobs", 9)
    status, refusal = site.execute(plan, *request)
    assert (status, refusal["error"], refusal["preview"]["messages_removed"]) == (409, "plan_changed", 7)

    assert http(site.node, *site.policy("cap", {"max-length": 50}))[0] == 201
    status, refusal = site.execute(refusal["preview"], *request)
    assert status == 409
    assert refusal["preview"]["overwrites"] == [f"policy 'cap' in vhost '{site.vhost}' (max-length: 50 -> 2)"]
    assert (site.policies(), site.ready("jobs")) == ({"cap": {"max-length": 50}}, 9)

    site.publish("jobs", 3)
    site.declare("unrelated")
    assert site.execute(refusal["preview"], *request)[0] == 204
    eventually(lambda: site.ready("jobs") == 2, "the messages are dropped")


def test_a_plan_without_a_loss_causes_none(site):
    site.declare("jobs")
    request = site.policy("cap", {"max-length": 2})
    plan = site.preview(*request)
    site.publish("jobs", 3)
    status, refusal = site.execute(plan, *request)
    assert (plan["losses"], status, len(refusal["preview"]["losses"]), site.ready("jobs")) == ([], 409, 1, 3)
    assert site.execute({"plan": f"{plan['plan']}&force=true"}, *request)[0] == 201


def test_only_one_of_several_concurrent_plans_runs(site):
    requests = [site.policy("cap", {"max-length": limit}) for limit in range(8)]
    plans = [site.preview(*request) for request in requests]
    with ThreadPoolExecutor(len(requests)) as pool:
        statuses = list(pool.map(lambda plan, request: site.execute(plan, *request)[0], plans, requests))
    assert sorted(statuses) == [201] + [409] * 7
    assert site.policies() == {"cap": {"max-length": statuses.index(201)}}


def test_a_token_is_never_ignored(site):
    site.declare("jobs")
    assert site.execute({"plan": "typo"}, *site.policy("cap", {"max-length": 2}))[0] == 400
    assert site.execute({"plan": "0-0"}, "PUT", f"/queues/{site.vhost}/jobs/pause")[0] == 400
    assert site.policies() == {}


@pytest.mark.parametrize(
    ("old", "new", "loss"),
    [
        ({"overflow": "reject-publish"}, '{"message-ttl": 60000}', "a full queue drops its oldest messages"),
        ({"dead-letter-exchange": "dead"}, '{"message-ttl": 60000}', "no longer go to the exchange 'dead'"),
        ({"history-ttl": 60_000}, '{"message-ttl": 60000}', "the history stops recording"),
        ({"expires": 600_000}, '{"delivery-limit": 3}', "classic queues do not support delivery-limit"),
        ({"expires": 600_000}, '{"max-length": 1}', "the length limit drops 2 messages"),
    ],
)
def test_a_policy_with_a_loss_needs_force(site, run, old, new, loss):
    site.declare("jobs", {"x-max-length": 3})
    site.publish("jobs", 3)
    assert http(site.node, *site.policy("old", old))[0] == 201
    line = f"warren policies set new '^jobs$' '{new}' --priority 1 -p {site.vhost}"
    done = run(line)
    assert (done.status, loss in done.err, "--force" in done.err) == (1, True, True), done
    assert (list(site.policies()), site.ready("jobs")) == (["old"], 3)
    assert (run(f"{line} --force").status, sorted(site.policies())) == (0, ["new", "old"])


def test_deleting_a_policy_needs_force_only_if_it_removes_messages(site, run):
    site.declare("jobs")
    assert http(site.node, *site.policy("high", {"dead-letter-exchange": "dead"}, priority=2))[0] == 201
    assert http(site.node, *site.policy("middle", {"max-length": 9}, priority=1))[0] == 201
    assert http(site.node, *site.policy("low", {"max-length": 1}))[0] == 201
    site.publish("jobs", 3)
    assert run(f"warren policies delete high -p {site.vhost}").status == 0
    assert (run(f"warren policies delete middle -p {site.vhost}").status, site.ready("jobs")) == (1, 3)
    assert run(f"warren policies delete middle -p {site.vhost} --force").status == 0


@pytest.mark.parametrize(
    ("change", "loss"),
    [
        ("--unset x-dead-letter-exchange", "dead letters no longer go to the exchange 'dead'"),
        ("--unset x-overflow", "a full queue drops its oldest messages"),
        ("--set x-overflow=drop-head", "a full queue drops its oldest messages"),
    ],
)
def test_an_alteration_that_names_a_safeguard_warns_and_needs_no_force(site, run, change, loss):
    site.declare("jobs", {"x-dead-letter-exchange": "dead", "x-overflow": "reject-publish"})
    done = run(f"warren queues alter jobs {change} -p {site.vhost}")
    assert (done.status, loss in done.out, "altered: " in done.out) == (0, True, True), done


def test_a_conversion_that_loses_the_safeguard_of_a_policy_needs_force(site, run):
    site.declare("jobs")
    method, path, body = site.policy("safe", {"dead-letter-exchange": "dead"})
    assert http(site.node, method, path, body | {"apply-to": "classic_queues"})[0] == 201
    line = f"warren queues alter jobs --type quorum -p {site.vhost}"
    done = run(line)
    assert (done.status, "no longer go to the exchange 'dead'" in done.err) == (1, True), done
    assert site.settings("jobs")["dead-letter-exchange"] == "dead"
    assert run(f"{line} --force").status == 0


def test_a_group_limit_that_drops_messages_needs_force(site, run):
    site.declare("jobs", {"x-group-by": "header:tenant"})
    site.publish("jobs", 20)
    site.publish("jobs", 5, tenant="beta")
    line = f"warren groups limit jobs acme --max-length 2 -p {site.vhost}"
    done = run(line)
    assert (done.status, "drops 18 messages" in done.err, site.ready("jobs")) == (1, True, 25), done
    assert ("drops 18 messages" in run(f"{line} --dry-run").out, site.ready("jobs")) == (True, 25)
    assert run(f"{line} --force").status == 0
    eventually(lambda: site.ready("jobs") == 7, "the messages are dropped")


@pytest.mark.parametrize(
    ("method", "definition", "cause"),
    [
        ("DELETE", None, "policy 'federate' is deleted"),
        ("PUT", {"alternate-exchange": "rest"}, "no longer federates it"),
        ("PUT", {"federation-upstream": "new"}, "no longer selected"),
        ("PUT", {"federation-upstream-set": "all"}, None),
    ],
)
def test_the_end_of_a_federation_link_is_a_loss(site, method, definition, cause):
    assert http(site.node, "PUT", f"/exchanges/{site.vhost}/events", {"type": "topic"})[0] == 201
    path, policy = f"/policies/{site.vhost}/federate", {"pattern": "^events$", "apply-to": "exchanges"}
    assert http(site.node, "PUT", path, policy | {"definition": {"federation-upstream": "old"}})[0] == 201
    losses = site.preview(method, path, definition and policy | {"definition": definition})["losses"]
    assert [cause in loss and "the link's queue" in loss for loss in losses] == ([True] if cause else [])
