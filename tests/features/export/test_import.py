"""`warren queues import`: edited files, limits, permissions and failures."""

import base64
import json
import random
import re
import signal
import subprocess

import pytest
from kit import amqp, amqp10, mqtt
from kit.amqp import Typed
from kit.amqp10 import message, queue_address
from kit.wait import eventually

from ..history.history_vhost import numbered, small_cluster
from .export_vhost import LONG, ExportVhost, long_bodies, parse


def lines_of(vhost, *bodies, **properties):
    """Returns an export of these messages."""
    queue = vhost.declare("source")
    queue.publish(*bodies, **properties)
    lines = vhost.export("source").splitlines(keepends=True)
    queue.delete()
    return lines


def line_10(vhost, payload):
    queue = vhost.declare("source")
    with amqp10.Connection(vhost.node.address) as connection:
        connection.login(hostname=f"vhost:{vhost.name}").session().sender(queue_address("source")).store(
            payload
        )
    line = vhost.export("source")
    queue.delete()
    return line


def edited(line, **fields):
    """`None` deletes a field."""
    changed = {name: value for name, value in (json.loads(line) | fields).items() if value is not None}
    return json.dumps(changed).encode() + b"\n"


def test_a_file_stays_valid_after_an_editor_or_a_filter(vhost, file):
    queue = vhost.declare()
    a, b, c = lines_of(
        vhost, "a", "grün", "c", headers={"big": 2**62 + 1, "float": Typed(b"f", 0.1), "one": 1.0}
    )
    whole = a + b + c
    # jq rounds numbers to doubles, and writes 1.0 as 1.
    rounded = whole.replace(b"%d" % (2**62 + 1), b"4611686018427388000").replace(b":1.0", b":1")
    for variant, expected in [
        (whole.replace(b"\n", b"\r\n"), "a grün c"),
        (b"\xef\xbb\xbf" + whole.rstrip(), "a grün c"),
        (whole.decode().encode("utf-16"), "a grün c"),
        (b"\n \r\n" + a + b"\n\n" + c + b"\n", "a c"),
        (rounded, "a grün c"),
        (edited(a, payload="fixed", properties=None, note="unknown"), "fixed"),
        (b"", ""),
    ]:
        file.write_bytes(variant)
        assert vhost.succeed("queues", "import", "jobs", file)["imported"] == len(expected.split())
        assert queue.drain() == expected.split()


def test_an_invalid_line_stops_the_import_there(vhost):
    queue, (first, line, last) = vhost.declare(), lines_of(vhost, "first", "bad", "last", priority=4)
    ten = line_10(vhost, message(b"bad"))
    broken = json.loads(ten)["original"] | {"body_base64": "AFN1"}
    for invalid, cause in [
        (line[:40] + b"\n", "the line is incomplete"),
        (b"{\n", "use -c"),
        (b"position,payload\n", "invalid message"),
        (b"\xff\xfe\n", "invalid message"),
        (edited(line, properties_base64=None), "missing field `properties_base64`"),
        (edited(line, properties=None, properties_base64="/w=="), "properties are malformed"),
        (edited(line, payload_encoding="base64", payload="?"), "payload is not base64"),
        (edited(line, properties={"priority": 9}), "`properties` differs"),
        (edited(line, properties=None, properties_base64="AQABeA=="), "invalid expiration"),
        (edited(ten, payload="fixed"), "`payload` differs"),
        (edited(ten, original=broken, payload="\0Su"), "malformed"),
    ]:
        *result, errors = vhost.load("jobs", first + b"\n" + invalid + last)
        assert (result, queue.drain()) == ([1, 1, 3], ["first"]) and cause in errors, errors
    assert "--from-line 3" in errors
    assert vhost.load("jobs", first + b"\n" + invalid + last, "--from-line", 4)[:3] == (0, 1, None)
    assert vhost.load("jobs", first, "--from-line", 9)[0] == 2
    assert queue.drain() == ["last"]


def test_random_changes_of_a_line_never_leave_a_gap(vhost):
    queue, rng = vhost.declare(), random.Random(1)
    samples = [
        *lines_of(vhost, "a", headers={"h": [1, {"k": "v"}]}),
        line_10(vhost, message(value=[1], subject="s")),
    ]
    stored = 0
    for _ in range(150):
        line = json.loads(rng.choice(samples))
        fields = line.get("original", line)
        name = rng.choice([name for name in fields if name.endswith("base64")])
        data = bytearray(base64.b64decode(fields[name]))
        data[rng.randrange(len(data))] = rng.getrandbits(8)
        fields[name] = base64.b64encode(data).decode()
        if "format" in fields:
            fields["format"] = rng.choice([1, 1, 2, 3, 4, 99])
        body = json.dumps(line | {"properties": {}}).encode() + b"\n" + samples[0]
        result = vhost.api("POST", f"{queue.path}/import", body)
        assert (result["imported"], result["stopped"] is None) in ((0, False), (2, True)), result
        stored += result["imported"]
    assert 0 < stored == queue.ready() < 300


@pytest.mark.parametrize(
    "limit",
    [
        {"max_length": 2},
        {"max_length_bytes": 10},
        {"max_length_bytes": 10, "overflow": "reject-publish", "queue_type": "classic", "durable": False},
        {"group_by": "routing-key", "group_max_length": 2},
    ],
)
def test_a_limit_stops_the_import_without_a_gap_and_drops_nothing(vhost, limit):
    queue, lines = vhost.declare(**limit), lines_of(vhost, "one", "two", "does not fit", "x")
    # The last message is small, and in another group.
    lines[-1] = edited(lines[-1], routing_key="other")
    *result, errors = vhost.load("jobs", b"".join(lines))
    assert result == [1, 2, 3] and "length limits" in errors
    assert vhost.exported("jobs") == ["one", "two"]
    queue.delete()
    vhost.declare()
    assert vhost.load("jobs", b"".join(lines), "--from-line", 3)[:3] == (0, 2, None)
    assert vhost.exported("jobs") == ["does not fit", "x"]


def test_the_limit_of_a_virtual_host_stops_the_import(vhost, other):
    other.declare()
    other.api("PUT", f"/vhost-limits/{other.name}/max-bytes", {"value": 100_000})
    *result, errors = other.load("jobs", b"".join(lines_of(vhost, *long_bodies()[:5])))
    assert result == [1, 3, 4] and "max-bytes (100000)" in errors
    assert other.exported("jobs") == numbered(3)


def test_a_queue_that_deduplicates_takes_its_own_messages_back(vhost):
    queue = vhost.declare(message_deduplication=True, deduplication_scope="window", cache_ttl=3_600_000)
    queue.publish("a", "a again", headers={"x-deduplication-header": "1"})
    lines = vhost.export("jobs")
    assert (queue.purge(), vhost.load("jobs", lines)[:2], queue.drain()) == (1, (0, 1), ["a"])


def test_an_import_needs_the_rights_of_a_publisher(vhost):
    queue = vhost.declare()
    [plain], [signed] = lines_of(vhost, "plain"), lines_of(vhost, "signed", user_id="guest")
    # Only the AMQP 1.0 sections name the user.
    ten = line_10(vhost, message(b"signed", user_id=b"guest"))
    ten = edited(ten, original=json.loads(ten)["original"] | {"properties_base64": "AAA="})
    reader, writer = vhost.add_user("reader", write="^$"), vhost.add_user("writer", read="^$", configure="^$")
    assert vhost.load("jobs", plain, "--user", f"{reader}:secret")[0] == 6
    for line in signed, ten:
        *result, errors = vhost.load("jobs", plain + line + plain, "--user", f"{writer}:secret")
        assert result == [1, 1, 2] and "the user_id 'guest'" in errors
    assert queue.drain() == ["plain"] * 2 and vhost.log_lines(writer, "1 messages imported")
    vhost.api("PUT", f"/users/{writer}", {"password": "secret", "tags": "management,impersonator"})
    assert vhost.load("jobs", signed + ten, "--user", f"{writer}:secret")[:2] == (0, 2)
    assert vhost.load("missing", b"")[0] == 4


def test_a_publisher_cannot_import_what_it_could_not_send(vhost):
    queue, writer = vhost.declare(), vhost.add_user("writer", read="^$", configure="^$")
    [plain] = lines_of(vhost, "plain")
    huge = base64.b64encode(amqp.encode_properties(headers={"h": "x" * 200_000})).decode()
    for line, words in [
        (edited(plain, exchange="amq.mqtt.retained"), "only the broker uses"),
        (edited(plain, properties=None, properties_base64=huge), "larger than a frame"),
    ]:
        *result, errors = vhost.load("jobs", line, "--user", f"{writer}:secret")
        assert result == [1, 0, 1] and words in errors, errors
    assert queue.drain() == []


def test_the_queues_of_the_broker_and_of_a_connection_are_refused(vhost):
    [line] = lines_of(vhost, "a")
    vhost.client.declare(1, "own", exclusive=True)
    assert vhost.load("own", line)[0] == 1
    with mqtt.Client((vhost.node.host, vhost.node.mqtt_port), client_id="c") as client:
        client.open(user=f"{vhost.name}:guest").store("topic", "kept", retain=1)
    names = eventually(
        lambda: [
            one["name"]
            for one in vhost.api("GET", f"/warren/queues?vhost={vhost.name}&name=retained")["items"]
        ],
        "the journal is listed",
    )
    assert vhost.load(names[0], line)[0] == vhost.pipe("export", names[0], "-").returncode == 6
    delayed = {"type": "x-delayed-message", "arguments": {"x-delayed-type": "fanout"}}
    vhost.client.call(1, "exchange.declare", exchange="later", **delayed)
    vhost.client.publish_confirmed(1, "later", "", b"waiting", headers={"x-delay": 3_600_000})
    assert vhost.load("amq.rabbitmq.delayed.later", line)[0] == 4


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM], ids=["SIGINT", "SIGTERM"])
def test_ctrl_c_reports_the_line_to_continue_from(vhost, number):
    queue, lines = vhost.declare(), lines_of(vhost, "a", "b", "c")
    process = vhost.start("import", "jobs", "-")
    process.stdin.write(lines[0] + lines[1])
    process.stdin.flush()
    eventually(lambda: queue.ready() == 2, "the lines of an idle pipe are imported")
    process.send_signal(number)
    assert process.wait() == 1
    output, errors = process.communicate()
    assert output.startswith(b"Imported 2 messages") and b"--from-line 3" in errors
    assert b"needs the same input" in errors


def test_a_stop_is_reported_even_if_stdout_fails(vhost):
    vhost.declare()
    with open("/dev/full", "wb") as full:
        command = vhost.command("queues", "import", "jobs", "-")
        done = subprocess.run(command, input=b"{\n", stdout=full, stderr=subprocess.PIPE, check=False)
    assert done.returncode == 1 and b"stopped at line 1" in done.stderr


def test_the_payload_of_a_message_with_a_brokers_timestamp_can_be_edited(binary, tmp_path):
    cluster = small_cluster(binary, tmp_path, 1)
    cluster.nodes[0].options += ["--set-header-timestamp", "overwrite"]
    with cluster:
        vhost = ExportVhost(cluster.nodes[0], "stamped").create()
        (line,) = lines_of(vhost, "broken")
        assert vhost.load(vhost.declare().name, edited(line, payload="fixed"))[:2] == (0, 1)
        (before,), (after,) = parse(line), parse(vhost.export("jobs"))
        assert (after["payload"], after["original"]) == ("fixed", before["original"])


def start_import(vhost, queue, lines):
    """Returns a running import that has stored the first of these lines."""
    process = vhost.start("import", "jobs", "-", "--output", "json")
    process.stdin.write(lines[0])
    process.stdin.flush()
    eventually(lambda: queue.ready() == 1, "the import has begun")
    return process


def test_an_import_outlasts_its_leader(vhost, cluster):
    queue, lines = vhost.declare(), lines_of(vhost, *long_bodies())
    leader = queue.leader()
    vhost.use(next(node for node in cluster.nodes if node is not leader))
    process = start_import(vhost, queue, lines)
    # The pipe holds less than a request, so the leader dies about when one is sent.
    process.stdin.write(b"".join(lines[1:100]))
    leader.kill()
    output, errors = process.communicate(b"".join(lines[100:]))
    assert (process.returncode, json.loads(output)["imported"]) == (0, LONG), errors
    assert vhost.exported("jobs") == numbered(LONG)


def test_the_loss_of_the_connected_node_stops_the_import(vhost, cluster):
    queue, lines = vhost.declare(), lines_of(vhost, "a", "b", "c")
    leader, node = queue.leader(), next(node for node in cluster.nodes if node is not queue.leader())
    vhost.use(node)
    process = start_import(vhost, queue, lines)
    process.stdin.write(lines[1])
    process.stdin.flush()
    eventually(lambda: queue.ready() == 2, "the first response has arrived")
    node.kill()
    output, errors = process.communicate(lines[2])
    vhost.use(leader)
    result = json.loads(output)
    # The node was killed either before or after its second response.
    assert (result["stopped_at_line"], result["uncertain_until_line"]) in ((2, 2), (3, None)), errors
    assert process.returncode == 7 and re.search(rb"--from-line %d" % result["stopped_at_line"], errors)


@pytest.mark.scale
def test_a_message_of_the_maximum_size_survives(binary, tmp_path, file, size):
    body = random.Random(1).randbytes(size(20, 100) << 20)
    cluster = small_cluster(binary, tmp_path, 1)
    cluster.nodes[0].variables["WARREN_MAX_MESSAGE_SIZE_BYTES"] = str(len(body))
    with cluster:
        vhost = ExportVhost(cluster.nodes[0], "large").create()
        vhost.declare()
        target = vhost.declare("target")
        vhost.client.publish_confirmed(1, "", "jobs", b"before", body, b"after")
        subprocess.run(vhost.command("queues", "export", "jobs", file), check=True)
        assert vhost.succeed("queues", "import", "target", file)["imported"] == 3
        assert [target.get().body == sent for sent in (b"before", body, b"after")] == [True] * 3
        [line] = parse(vhost.export("jobs", "--count", 1))
        *result, errors = vhost.load("target", edited(json.dumps(line), payload="x" * (len(body) + 1)))
        assert result == [1, 0, 1] and "larger than configured max size" in errors
        vhost.close()
