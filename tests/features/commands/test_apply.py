"""`warren definitions diff` and `apply`."""

import copy
import json
import lzma
import random
from pathlib import Path

import pytest
from kit.http import http
from kit.wait import eventually

from .definitions import Place, binding, exchange, queue, random_document, some

RECORDING = Path(__file__).parents[2] / "protocols/compare/recordings/api.json.xz"
LISTS = ("queues", "exchanges", "bindings", "policies", "parameters")
SAFEGUARDS = ("dead letters no longer go", "overflow is no longer reject-publish")
KEYLESS = {"source": "post", "destination": "jobs", "destination_type": "queue"}


@pytest.fixture
def place(node, run):
    with Place(node, run) as made:
        yield made


def summary(document):
    """Reduces definitions to what they mean, so that a file can be compared with an export."""

    def arguments(one):
        return frozenset((one["arguments"] | {"x-queue-type": one["type"]}).items())

    ends = ("source", "destination", "destination_type", "routing_key")
    return {
        *(("queue", one["name"], arguments(one)) for one in document["queues"]),
        *(("exchange", one["name"], one["type"]) for one in document["exchanges"]),
        *((*(one[end] for end in ends), json.dumps(one["arguments"])) for one in document["bindings"]),
        *(
            ("policy", one["name"], one["pattern"], one["priority"], frozenset(one["definition"].items()))
            for one in document["policies"]
        ),
        *((one["component"], one["name"]) for one in document["parameters"]),
    }


@pytest.mark.parametrize("seed", range(4))
def test_diff_is_empty_after_apply(place, seed):
    rng = random.Random(seed)
    if seed % 2:
        http(place.node, "PUT", f"/vhosts/{place.vhost}", {"default_queue_type": "quorum"})
    for _ in range(6):
        document, flags, before = random_document(rng), rng.choice(["", "--prune"]), place.export()
        force = ""
        if not summary(document) <= summary(before):
            place("diff", document, flags, status=1)
            shown = place("apply", document, f"--dry-run {flags}")
            assert place.export() == before
            # The queues are empty, so only a lost safeguard needs --force.
            force = "--force" if any(text in shown.out for text in SAFEGUARDS) else ""
            assert ("--force" in shown.err) == bool(force), shown
        place("apply", document, f"{flags} {force}")
        assert place("diff", document, flags).out.startswith("no differences\n")
        after = place.export()
        assert summary(document) == summary(after) if flags else summary(document) <= summary(after)
        assert place("apply", document, flags).out == "no differences\n"
        assert place("diff", after, "--prune").out == "no differences\n"


@pytest.mark.parametrize("seed", range(2))
def test_diff_is_empty_after_applying_rabbitmqs_export(place, seed):
    observed = json.loads(lzma.decompress(RECORDING.read_bytes()))["cases"]["reads"]["observed"]
    body = observed["GET /definitions/depot"]["body"]
    exported = body | {name: list(body[name].values()) for name in LISTS}
    rng, drifted = random.Random(seed), copy.deepcopy(exported)
    drifted["bindings"] = [*rng.sample(drifted["bindings"], 4), binding("parcels", "stray")]
    for one in drifted["queues"]:
        one["arguments"] |= some(rng, {"x-max-length-bytes": 10**9})
    drifted["queues"].append(queue("stray"))
    place.converge(drifted)
    place("diff", exported, "--prune", status=1)
    place.converge(exported, "--prune")
    stored = {one["name"]: one["arguments"] for one in place.export()["queues"]}
    assert stored == {one["name"]: one["arguments"] for one in exported["queues"]}


def test_what_a_default_type_changes_in_a_declaration_is_no_difference(place):
    http(place.node, "PUT", f"/vhosts/{place.vhost}", {"default_queue_type": "quorum"})
    queues = [queue("plain"), queue("lazy", queue_mode="lazy"), queue("ranked", max_priority=3)]
    place.converge({"queues": [*queues, {"name": "transient", "durable": False}]})
    assert place.arguments("lazy") == {"x-queue-type": "quorum"}


def test_a_queue_is_altered_in_place_and_data_is_removed_only_with_force(place):
    place.converge({"queues": [queue("jobs")]})
    place.publish("jobs", 10)
    document = {"queues": [queue("jobs", max_length=4), queue("new")]}
    shown = place("diff", document, status=1).out
    assert shown.startswith(f"change queue 'jobs' in vhost '{place.vhost}'\n  x-max-length: none -> 4\n")
    assert "the length limit drops 6 messages" in shown
    assert "--force" in place("apply", document, "--dry-run").err
    assert "drops 6 messages" in place("apply", document, status=1).err
    assert (place.names("queues"), place.client.ready(1, "jobs")) == ({"jobs"}, 10)
    place("apply", document, "--force")
    eventually(lambda: place.client.ready(1, "jobs") == 4, "the messages to be dropped")
    assert place.client.get_all(1, "jobs") == [b"6", b"7", b"8", b"9"]


def test_a_server_named_queue_with_a_prefix_is_left_to_its_client(place):
    own = place.client.declare(1, durable=True, arguments={"x-name-prefix": "app"}).queue
    place.client.call(1, "queue.bind", queue=own, exchange="amq.fanout")
    assert own not in place.run(f"warren definitions export - -p {place.vhost}").out
    exported = place.export()
    place.converge({"queues": [queue("app-OrderServiceProcessing")]}, "--prune")
    assert place.names("queues") == {own, "app-OrderServiceProcessing"}
    place.client.call(1, "queue.delete", queue=own)
    place("apply", exported, "--prune")
    assert place.names("queues") == set()


def test_definitions_with_a_member_placement_tag_are_imported(place):
    policy = {"name": "az", "pattern": "", "definition": {"member-placement-tag": "az", "max-length": 5}}
    operator = {"pattern": "", "apply-to": "queues", "definition": {"member-placement-tag": "rack"}}
    document = {
        "queues": [queue("jobs", queue_type="quorum", member_placement_tag="az"), queue("classic")],
        "policies": [policy],
        "parameters": [{"component": "operator_policy", "name": "rack", "value": operator}],
    }
    assert http(place.node, "POST", f"/definitions/{place.vhost}", document)[0] == 204
    assert place.arguments("jobs")["x-member-placement-tag"] == "az"
    for name in "jobs", "classic":
        effective = http(place.node, "GET", f"/queues/{place.vhost}/{name}")[1]["effective_policy_definition"]
        assert effective == {"member-placement-tag": "rack", "max-length": 5}
    for value in "", 5:
        invalid = policy | {"definition": {"member-placement-tag": value}}
        status, body = http(place.node, "PUT", f"/policies/{place.vhost}/az", invalid)
        assert status == 400 and "is not a valid member-placement-tag value" in body["reason"]
    for name, kind, value, cause in [
        ("new", "quorum", "", "invalid_member_placement_tag_arg"),
        ("new", "classic", "az", "of queue type rabbit_classic_queue"),
        ("jobs", "quorum", "rack", "inequivalent arg 'x-member-placement-tag'"),
    ]:
        declaration = queue(name, queue_type=kind, member_placement_tag=value) | {"durable": True}
        status, body = http(place.node, "PUT", f"/queues/{place.vhost}/{name}", declaration)
        assert status == 400 and cause in body["reason"]


def test_no_intermediate_state_drops_messages(place):
    place.converge({"queues": [queue("jobs")]})
    place.publish("jobs", 10)
    cap = {"name": "cap", "pattern": "jobs", "definition": {"max-length": 4}}
    place.converge({"queues": [queue("jobs", overflow="reject-publish")], "policies": [cap]})
    refusal = place("apply", {"queues": [queue("jobs")]}, "--prune", status=1).err
    assert ("no longer reject-publish" in refusal, "the length limit" in refusal) == (True, False), refusal
    place("apply", {"queues": [queue("jobs")]}, "--prune --force")
    assert place("diff", {"queues": [queue("jobs")]}, "--prune").out == "no differences\n"
    assert len(place.client.get_all(1, "jobs")) == 10


@pytest.mark.parametrize(
    ("entries", "text"),
    [
        ({"queues": [queue("jobs", max_lenght=1)]}, "'x-max-lenght' is not a queue argument"),
        ({"queues": [queue("jobs", note="old") | {"durable": False}]}, "durable is fixed"),
        ({"exchanges": [{"name": "post", "type": "fanout"}]}, "cannot alter exchange 'post'"),
        ({"exchanges": [{"name": "later", "type": "x-delayed-message"}]}, "x-delayed-type"),
        ({"queues": [queue("a"), queue("a", max_length=1)]}, "'a' is defined twice"),
        ({"queues": [queue("a", queue_type="classic") | {"type": "quorum"}]}, "contradicts"),
        ({"queues": [queue("a") | {"type": "qourum"}]}, "unknown type 'qourum'"),
        ({"queus": [queue("a")]}, "unknown list 'queus'"),
        ({"exchanges": [{"name": "post"}]}, "'post' has no type"),
        ({"queues": [queue("a") | {"autoDelete": True}]}, "did you mean 'auto_delete'?"),
        ({"queues": [{"name": "a", "args": {"x-max-length": 1}}]}, "did you mean 'arguments'?"),
        ({"queues": [queue("a") | {"x-max-length": 1}]}, "move it into 'arguments'"),
        ({"bindings": [KEYLESS | {"routingKey": "job"}]}, "did you mean 'routing_key'?"),
        ({"bindings": [KEYLESS]}, "has no routing_key"),
        ({"bindings": [binding("post", "jbos")]}, "no queue 'jbos'"),
    ],
)
def test_a_file_that_cannot_be_applied_changes_nothing(place, entries, text):
    place.converge({"queues": [queue("jobs", note="old")], "exchanges": [exchange("post")]})
    before = place.export()
    document = {"policies": [{"name": "p", "pattern": "x", "definition": {"max-length": 1}}], **entries}
    for command, flags in ("diff", ""), ("apply", "--dry-run"), ("apply", "--force"):
        done = place(command, document, flags, status=1)
        assert text in done.out + done.err, done
    assert place.export() == before


def test_pruning_spares_runtime_objects_and_the_exchanges_that_they_use(place):
    link = {"x-internal-purpose": "federation"}
    spared = [
        {"name": "transient", "durable": False},
        queue("expiring", expires=600_000, dead_letter_exchange="failed"),
        queue("mqtt-subscription-aqos1"),
        {"name": "federation: up -> b", "arguments": link},
    ]
    used = ["events", "upstream", "failed", "up", "private"]
    kept = [
        binding("events", "transient"),
        binding("upstream", "events", kind="exchange"),
        binding("amq.topic", "mqtt-subscription-aqos1"),
        binding("up", "federation: up -> b B", kind="exchange"),
        binding("federation: up -> b B", "federation: up -> b"),
    ]
    exchanges = [exchange(name) for name in (*used, "old")]
    place.converge(
        {
            "queues": [*spared, queue("jobs"), queue("stale")],
            "exchanges": [*exchanges, exchange("federation: up -> b B") | {"arguments": link}],
            "bindings": [*kept, binding("old", "jobs"), binding("events", "stale")],
        }
    )
    place.client.declare(1, "mine", exclusive=True)
    place.client.call(1, "queue.bind", queue="mine", exchange="private")
    place.converge({"queues": [queue("jobs")]}, "--prune")
    assert place.names("queues") == {"jobs", "mine", *(one["name"] for one in spared)}
    assert place.names("exchanges") == {*used, "federation: up -> b B"}
    bound = {(one["source"], one["destination"]) for one in place.export()["bindings"]}
    assert bound == {(one["source"], one["destination"]) for one in kept}


def test_pruning_keeps_to_its_pattern_and_refuses_queues_in_use(place):
    names = {"app.full", "app.busy", "app.idle", "other"}
    place.converge({"queues": [queue(name) for name in names]})
    place.publish("app.full", 1)
    place.client.consume(1, "app.busy")
    for name, text in ("full", "removes 1 message"), ("busy", "cancels consumers"):
        assert text in place("apply", {"queues": []}, f"--prune '{name}|idle'", status=1).err
    assert place.names("queues") == names
    place.converge({"queues": []}, "--prune idle")
    place("apply", {"queues": []}, "--prune full --force")
    assert place.names("queues") == {"app.busy", "other"}


def test_pruning_refuses_a_request_that_looks_like_a_mistake(place):
    place.converge({"queues": [queue("jobs")]})
    place("apply", {"queues": []}, "--prune", status=2, is_scoped=False)
    assert "no definitions" in place("apply", {}, "--prune", status=1).err
    foreign = {"queues": [queue("a") | {"vhost": "staging"}]}
    assert "other virtual hosts" in place("apply", foreign, "--prune", status=1).err
    path = f"/warren/apply/definitions/{place.vhost}"
    for query in "prune=true&patern=x", "prune=true&dry_run=maybe", "pattern=x":
        assert http(place.node, "POST", f"{path}?{query}", {"queues": []})[0] == 400, query
    assert http(place.node, "POST", f"{path}?prune=true&dry_run=true", {"queues": []})[0] == 200
    foreign["queues"].append(queue("jobs") | {"vhost": place.vhost})
    done = place.run(f"warren definitions apply -p {place.vhost} --prune -", stdin=json.dumps(foreign))
    assert (done.status, place.names("queues")) == (0, {"jobs"}), done


def test_pruning_keeps_the_limits_that_a_file_has_outside_its_parameters(place):
    document = {"vhosts": [{"name": place.vhost, "limits": {"max-queues": 9}}], "queues": []}
    place.converge(document, is_scoped=False)
    place.converge(document, "--prune")
    assert place.export()["limits"] == {"max-queues": 9}
    place.converge({"limits": {"max-queues": 8}, "queues": []}, "--prune")
    assert place.export()["limits"] == {"max-queues": 8}
    place.converge({"limits": {}, "queues": []}, "--prune")
    assert not place.export()["limits"]


def test_the_default_timeout_allows_for_a_large_file(run):
    for command in "diff", "apply":
        assert "[default: 600]" in " ".join(run(f"warren definitions {command} --help").out.split())


def test_the_errors_of_an_invalid_link_have_no_secrets(place):
    uri = f"amqp://ann:hunter@127.0.0.1:{place.node.address[1]}"
    shovel = {"src-uri": uri, "src-queue": "a", "dest-uri": uri, "dest-queue": "b"}
    for component, value, text in [
        ("shovel", shovel | {"dest_uri": uri}, "unknown keys: dest_uri"),
        ("shovel", shovel | {"dest-uri": {"uri": uri}}, "dest-uri should be list"),
        ("shovel", shovel | {"dest-uri": f"{uri}x"}, "not a valid URI"),
        ("shovel", json.dumps(shovel), "wrong JSON type"),
        ("federation-upstream", {"uri": uri, "password": "hunter"}, "unknown keys: password"),
        ("federation-upstream-set", [{"upstream": "up", "url": uri}], "unknown keys: url"),
    ]:
        document = {"parameters": [{"component": component, "name": "link", "value": value}]}
        done = place("diff", document, status=1)
        assert text in done.err and "hunter" not in done.out + done.err, done


def test_users_and_parameters_are_compared_without_printing_secrets(place):
    name = place.vhost

    def document(secret):
        uri = f"amqp://ann:{secret}@127.0.0.1:{place.node.address[1]}"
        rights = {"user": name, "vhost": name, "configure": "", "write": "", "read": ".*"}
        upstream = {"vhost": name, "component": "federation-upstream", "name": "up", "value": {"uri": uri}}
        return {
            "users": [{"name": name, "password": secret, "tags": "management"}],
            "vhosts": [{"name": name, "description": "shop", "limits": {"max-queues": 9}}],
            "permissions": [rights],
            "topic_permissions": [rights | {"exchange": "amq.topic"}],
            "global_parameters": [{"name": name, "value": {"token": secret}}],
            "parameters": [upstream],
        }

    try:
        for secret, count in ("hunter1", 7), ("hunter2", 3):
            shown = place("diff", document(secret), "-o json", status=1, is_scoped=False).out
            assert json.loads(shown)["difference_count"] == count, shown
            shown += place("apply", document(secret), "--force", is_scoped=False).out
            assert "hunter" not in shown and "password" in shown
            place("diff", document(secret), is_scoped=False)
        place.converge({"users": [{"name": name, "tags": "monitoring"}]}, is_scoped=False)
        assert http(place.node, "GET", "/whoami", user=f"{name}:hunter2")[0] == 200
        invalid = {"users": [{"name": name, "password_hash": "hunter!"}]}
        assert "hunter" not in place("apply", invalid, status=1, is_scoped=False).err
    finally:
        http(place.node, "DELETE", f"/users/{name}")
        http(place.node, "DELETE", f"/global-parameters/{name}")
