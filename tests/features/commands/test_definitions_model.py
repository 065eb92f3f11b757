"""Export, import, diff, apply and prune read a file in one way, and do what their plan says."""

import json
import random

import pytest
from kit.http import http

from .definitions import Place, binding, exchange, queue, random_document, some


@pytest.fixture
def place(node, run):
    with Place(node, run) as made:
        yield made


def objects(place):
    """Describes each object under the name that a plan has for it, without using a plan or an export."""
    vhost, found = place.vhost, {}

    def add(path, label, *fields):
        for one in http(place.node, "GET", path)[1]:
            found[label(one)] = [one[field] for field in fields]

    def named(kind):
        return lambda one: f"{kind} '{one['name']}' in vhost '{vhost}'"

    def route(one):
        arguments = json.dumps(one["arguments"], separators=(",", ":"))
        return (
            f"binding from exchange '{one['source']}' to {one['destination_type']} '{one['destination']}' "
            f"with key '{one['routing_key']}'{f' and arguments {arguments}' if one['arguments'] else ''} "
            f"in vhost '{vhost}'"
        )

    add(f"/queues/{vhost}", named("queue"), "type", "arguments")
    add(f"/exchanges/{vhost}", named("exchange"), "type", "arguments")
    add(f"/bindings/{vhost}", route)
    add(f"/policies/{vhost}", named("policy"), "pattern", "priority", "definition")
    add(f"/operator-policies/{vhost}", named("operator policy"), "pattern", "priority", "definition")
    limits = http(place.node, "GET", f"/vhost-limits/{vhost}")[1]
    found[f"limits in vhost '{vhost}'"] = limits
    user = http(place.node, "GET", f"/users/{vhost}")
    if user[0] == 200:
        found[f"user '{vhost}'"] = user[1]
    add(
        f"/vhosts/{vhost}/permissions",
        lambda one: f"permissions of user '{one['user']}' in vhost '{vhost}'",
        "read",
    )
    return {label: value for label, value in found.items() if "from exchange ''" not in label}


def effect(before, after):
    return {
        *(f"create {label}" for label in after.keys() - before.keys()),
        *(f"delete {label}" for label in before.keys() - after.keys()),
        *(f"change {label}" for label in before.keys() & after.keys() if before[label] != after[label]),
    }


def with_access(rng, document, vhost):
    """Turns the file of one virtual host into a file for the cluster."""
    rights = {"user": vhost, "vhost": vhost, "configure": "", "write": "", "read": rng.choice("ab")}
    user = {"name": vhost, "tags": rng.choice(["", "management"]), "password": rng.choice("ab")}
    named = {name: [one | {"vhost": vhost} for one in entries] for name, entries in document.items()}
    return named | {"users": [user], "permissions": [rights]}


@pytest.mark.parametrize("seed", range(3))
def test_a_plan_equals_its_effect(place, seed):
    rng, vhost = random.Random(seed), place.vhost
    routes = ["definitions?strict=true", "apply/definitions?", f"apply/definitions/{vhost}?prune=true"]
    try:
        for route in rng.sample(routes * 3, 9):
            document, before = random_document(rng), objects(place)
            document = document if "prune" in route else with_access(rng, document, vhost)
            status, plan = http(place.node, "POST", f"/warren/preview/{route}", document)
            assert status == 200 and objects(place) == before, plan
            path = f"/warren/{route}" if "apply" in route else f"/{route}"
            status, response = http(
                place.node, "POST", f"{path}&plan={plan['plan']}".replace("?&", "?"), document
            )
            assert status in (200, 204), response
            done = effect(before, objects(place))
            listed = [
                one.replace("delete vhost-limits 'limits'", "change limits") for one in plan["selected"]
            ]
            assert set(listed) <= done and plan["selected_count"] == len(done), (route, plan, done)
            overwritten = {f"change {one.split(' (')[0]}" for one in plan["overwrites"]}
            assert (
                overwritten <= done
                and {one for one in listed if one.startswith("change user")} <= overwritten
            )

            before, exported = objects(place), place.run(f"warren definitions export -p {vhost}").out
            assert place("apply", json.loads(exported), "--prune").out == "no differences\n"
            assert objects(place) == before
    finally:
        http(place.node, "DELETE", f"/users/{vhost}")


def test_a_plan_runs_only_while_the_objects_that_it_changes_are_the_same(place):
    place.converge({"queues": [queue("stale")]})
    route, document = f"apply/definitions/{place.vhost}?prune=true", {"queues": [queue("new")]}
    token = http(place.node, "POST", f"/warren/preview/{route}", document)[1]["plan"]
    http(place.node, "DELETE", f"/queues/{place.vhost}/stale")
    place.converge({"queues": [queue("stale")]})
    status, response = http(place.node, "POST", f"/warren/{route}&plan={token}", document)
    assert (status, response["error"], place.names("queues")) == (409, "plan_changed", {"stale"})
    place.client.declare(1, "mine", exclusive=True)
    assert http(place.node, "POST", f"/warren/{route}&plan={response['preview']['plan']}", document)[0] == 200
    assert place.names("queues") == {"new", "mine"}


SAFEGUARDS = [
    ("dead-letter-exchange", "amq.fanout", "dead letters no longer go to the exchange 'amq.fanout'"),
    ("overflow", "reject-publish", "overflow is no longer reject-publish"),
]


def jobs_policy(definition):
    return {"name": "safe", "pattern": "^jobs$", "definition": definition}


@pytest.mark.parametrize(("key", "value", "loss"), SAFEGUARDS)
@pytest.mark.parametrize("way", ["argument", "policy", "import", "prune"])
def test_a_file_that_removes_a_safeguard_needs_force(place, way, key, value, loss):
    new = {
        "queues": [queue("jobs")],
        "policies": [] if way == "prune" else [jobs_policy({"message-ttl": 9000})],
    }
    if way == "argument":
        place("apply", new | {"queues": [queue("jobs", **{key: value})]})
    else:
        place("apply", new | {"policies": [jobs_policy({key: value})]})
    command, flags = "import" if way == "import" else "apply", "--prune" if way == "prune" else ""
    before = place.export()
    assert "needs --force" in place("apply", new, f"{flags} --dry-run").err
    refusal = place(command, new, flags, status=1).err
    assert (loss in refusal, "--force" in refusal, place.export()) == (True, True, before), refusal
    done = place(command, new, f"{flags} --force")
    assert loss in done.out + done.err
    place("diff", new, flags)


def test_rabbitmqs_route_removes_a_safeguard_without_force(place):
    place("apply", {"queues": [queue("jobs")], "policies": [jobs_policy({"overflow": "reject-publish"})]})
    new = {"policies": [jobs_policy({"message-ttl": 9000})]}
    assert http(place.node, "POST", f"/definitions/{place.vhost}?strict=true", new)[0] == 409
    assert http(place.node, "POST", f"/definitions/{place.vhost}", new)[0] == 204


def test_a_file_that_loses_no_safeguard_needs_no_force(place):
    # A classic queue has no delivery limit, so this policy does not apply to the new queue.
    unused = {"name": "unused", "pattern": "^other$", "definition": {"delivery-limit": 3}}
    alternate = {"name": "alternate", "pattern": "^in$", "definition": {"alternate-exchange": "amq.fanout"}}
    queues = [queue("jobs", overflow="reject-publish"), queue("other")]
    place("import", {"queues": queues, "exchanges": [exchange("in")], "policies": [unused, alternate]})
    # A policy replaces the argument, and the exchange goes together with its policy.
    place.converge(
        {"queues": [queue("jobs")], "policies": [jobs_policy({"overflow": "reject-publish"})]}, "--prune"
    )


def test_replacing_a_password_needs_force_except_on_rabbitmqs_route(place):
    name = place.vhost

    def has(password):
        return http(place.node, "GET", "/whoami", user=f"{name}:{password}")[0] == 200

    old = {"users": [{"name": name, "password": "leaked", "tags": "administrator"}]}
    new = {"users": [{"name": name, "password": "fresh", "tags": "management"}]}
    try:
        place("import", new, is_scoped=False)
        shown = place("import", old, "--dry-run", is_scoped=False).out
        assert f"overwrite user '{name}'" in shown and "administrator" in shown and "leaked" not in shown
        for command in "import", "apply":
            assert f"the password of user '{name}'" in place(command, old, status=1, is_scoped=False).err
        assert http(place.node, "POST", "/definitions?strict=true", old)[0] == 409
        assert has("fresh")
        place("import", old, "--force", is_scoped=False)
        assert has("leaked")
        assert http(place.node, "POST", "/definitions", new)[0] == 204 and has("fresh")
    finally:
        http(place.node, "DELETE", f"/users/{name}")


@pytest.mark.parametrize("command", ["import", "apply"])
def test_a_file_never_brings_back_the_queue_of_a_client(place, command):
    place.client.declare(1, "cache", auto_delete=True)
    place.client.call(1, "queue.bind", queue="cache", exchange="amq.fanout")
    own = json.loads(place.run(f"warren definitions export -p {place.vhost}").out)
    assert (own["queues"], own["bindings"]) == ([], [])
    document = place.export()
    document["queues"] += [queue("mine") | {"exclusive": True}, {"name": "transient", "durable": False}]
    http(place.node, "DELETE", f"/queues/{place.vhost}/cache")
    place(command, document)
    assert place.names("queues") == {"transient"}
    place("diff", document)


@pytest.mark.parametrize("command", ["import", "apply"])
def test_rabbitmqs_export_may_have_the_bindings_of_exclusive_queues(place, command):
    bindings = [binding("events", "jobs", "job"), binding("events", "worker.pidbox", "control")]
    document = {"queues": [queue("jobs")], "exchanges": [exchange("events")], "bindings": bindings}
    document["rabbit_version"] = "4.3.6"
    done = place(command, document)
    assert "'worker.pidbox' are skipped" in done.out + done.err
    assert [one["destination"] for one in place.export()["bindings"]] == ["jobs"]
    bindings[0]["destination"] = "jbos"
    assert "lose their last destination" in place("apply", document, "--prune", status=1).err


@pytest.mark.parametrize("command", ["import", "apply"])
def test_a_vhost_gets_all_of_a_single_export_and_its_part_of_a_full_one(place, command):
    policy = {"vhost": "staging", "name": "cap", "pattern": "jobs", "definition": {"max-length": 9}}
    older = {"rabbit_version": "3.8.9", "queues": [queue("jobs")], "policies": [policy]}
    place(command, older)
    assert place("apply", older, "--prune").out == "no differences\n"
    queues = [queue("ours") | {"vhost": place.vhost}, queue("theirs") | {"vhost": "staging"}]
    place(command, {"vhosts": [{"name": "staging"}, {"name": place.vhost}], "queues": queues})
    assert (place.names("queues"), place.names("policies")) == ({"jobs", "ours"}, {"cap"})


def test_lavinmqs_export_of_one_vhost_goes_into_another(place):
    place("import", {"lavinmq_version": "2.0.0", "queues": [queue("jobs") | {"vhost": "staging"}]})
    assert place.names("queues") == {"jobs"}


def test_an_import_names_what_it_overwrites_without_a_terminal(place):
    def document(tags, read):
        rights = {"user": place.vhost, "vhost": place.vhost, "configure": "", "write": "", "read": read}
        return {"users": [{"name": place.vhost, "password": "same", "tags": tags}], "permissions": [rights]}

    try:
        assert "overwrite" not in place("import", document("management", "a"), is_scoped=False).err
        shown = place("import", document("administrator", "b"), is_scoped=False).err
        assert f"overwrite user '{place.vhost}'" in shown and "administrator" in shown
        assert f"overwrite permissions of user '{place.vhost}'" in shown
    finally:
        http(place.node, "DELETE", f"/users/{place.vhost}")


def test_an_argument_without_an_effect_blocks_nothing(place):
    post = exchange("post", note="old")
    place.converge({"queues": [queue("jobs", ha_policy="all", note="old")], "exchanges": [post]})
    queues = [queue("jobs", note="new", max_length=5), queue("mail")]
    place.converge({"queues": queues, "exchanges": [exchange("post")]})
    assert place.names("queues") == {"jobs", "mail"} and place.arguments("jobs")["x-max-length"] == 5


def policy(pattern, **definition):
    definition = {key.replace("_", "-"): value for key, value in definition.items()}
    return {"name": "p", "pattern": pattern, "definition": definition}


def shovel(vhost):
    uri = f"amqp:///{vhost}"
    value = {"src-uri": uri, "src-queue": "jobs", "dest-uri": uri, "dest-exchange": "first"}
    return {"component": "shovel", "name": "s", "value": value}


@pytest.mark.parametrize(
    "sender",
    [
        lambda _: {"queues": [queue("jobs", dead_letter_exchange="first")]},
        lambda _: {"queues": [queue("jobs", dead_letter_exchange="", dead_letter_routing_key="retry")]},
        lambda _: {"policies": [policy("^jobs", dead_letter_exchange="first")]},
        lambda _: {
            "queues": [queue("jobs", dead_letter_exchange="")],
            "policies": [policy("^jobs", dead_letter_routing_key="retry")],
        },
        lambda _: {"exchanges": [exchange("events", alternate_exchange="first")]},
        lambda _: {
            "exchanges": [exchange("events")],
            "policies": [policy("^events", alternate_exchange="first")],
        },
        lambda _: {
            "exchanges": [exchange("first", "fanout")],
            "policies": [policy("^first", federation_upstream="up")],
        },
        lambda vhost: {"parameters": [shovel(vhost)]},
    ],
)
def test_pruning_follows_the_messages_that_the_broker_sends(place, sender):
    routes = [binding("first", "second", kind="exchange"), binding("second", "retry")]
    retry = queue("retry", dead_letter_exchange="", dead_letter_routing_key="last")
    exchanges = [exchange("first", "fanout"), exchange("second", "fanout")]
    place.converge(
        {"queues": [retry, queue("last"), queue("stale")], "exchanges": exchanges, "bindings": routes}
    )
    done = place("apply", {"queues": [queue("jobs")]} | sender(place.vhost), "--prune")
    assert "queue 'retry'" in done.out and "is not pruned" in done.out
    assert place.names("queues") == {"jobs", "retry", "last"}
    place.client.publish_confirmed(1, "first", "", b"kept")
    assert place.client.get_all(1, "retry") == [b"kept"]


def test_pruning_keeps_a_queue_that_another_vhost_federates_by_name(place):
    place.converge({"queues": [queue("jobs"), queue("stale")]})
    upstream = {"component": "federation-upstream", "name": "up", "value": {"uri": f"amqp:///{place.vhost}"}}
    with Place(place.node, place.run) as downstream:
        policies = [policy("^jobs", federation_upstream_set="all")]
        queues = [queue("jobs"), queue("stale")]
        downstream("apply", {"queues": queues, "policies": policies, "parameters": [upstream]})
        done = place("apply", {"queues": [queue("new")]}, "--prune")
        assert f"queue 'jobs' in vhost '{place.vhost}' is not pruned" in done.out
        assert place.names("queues") == {"jobs", "new"}


def test_pruning_deletes_a_dead_letter_queue_that_the_file_replaces(place):
    def document(name):
        queues = [queue("jobs", dead_letter_exchange="amq.fanout"), queue(name)]
        return {"queues": queues, "bindings": [binding("amq.fanout", name)]}

    place.converge(document("old"))
    place.converge(document("new"), "--prune")
    assert place.names("queues") == {"jobs", "new"}


@pytest.mark.parametrize("seed", range(2))
def test_a_hash_ring_has_the_weights_of_the_file(place, seed):
    rng = random.Random(seed)
    for flags in "--prune", "--prune", "", "--prune", "":
        weights = {name: rng.randint(1, 4) for name in "ab"} | some(rng, {"c": 2})
        bindings = [binding("ring", name, str(weight)) for name, weight in weights.items()]
        queues, exchanges = [queue(name) for name in "abc"], [exchange("ring", "x-consistent-hash")]
        place.converge({"queues": queues, "exchanges": exchanges, "bindings": bindings}, flags)
        spans = http(place.node, "GET", f"/exchanges/{place.vhost}/ring")[1]["hash_ring"]
        ring = {span["destination"]: span["weight"] for span in spans}
        assert ring == weights if flags else weights.items() <= ring.items()
