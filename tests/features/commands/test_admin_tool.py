"""Warren's `rabbitmqadmin`: version 2's syntax, its settings, and payloads.

tests/protocols/interop/test_rabbitmqadmin.py compares version 1's syntax with RabbitMQ's program.
"""

import json

import pytest
from kit.http import http
from kit.wait import eventually


@pytest.fixture
def admin(shell, node):
    """Runs a command in a new virtual host, and returns its output."""

    def run(line, status=0, **options):
        done = shell(f"warren rabbitmqadmin -P {node.http_port} -V tool {line}", **options)
        assert done.status == status, (line, done)
        return done.out + done.err

    run("vhosts declare --name tool")
    yield run
    run("delete vhost --name tool")


# The group, the options that create an object, its path in the HTTP API, and the fields that it must have.
OBJECTS = [
    ("queues", "--type quorum", "queues/tool", {"type": "quorum", "durable": True}),
    ("queues", """--arguments '{"x-queue-type":"stream"}'""", "queues/tool", {"type": "stream"}),
    (
        "streams",
        "--expiration 1D --max-length-bytes 9",
        "queues/tool",
        {"arguments": {"x-queue-type": "stream", "x-max-age": "1D", "x-max-length-bytes": 9}},
    ),
    ("exchanges", "--type topic --durable false", "exchanges/tool", {"type": "topic", "durable": False}),
    ("users", "--password p --tags monitoring", "users", {"tags": ["monitoring"]}),
    (
        "vhosts",
        "--default-queue-type quorum --tracing",
        "vhosts",
        {"default_queue_type": "quorum", "tracing": True},
    ),
    (
        "policies",
        """--pattern ^a --apply-to queues --priority -1 --definition '{"max-length":1}'""",
        "policies/tool",
        {"apply-to": "queues", "priority": -1},
    ),
    ("global_parameters", """--value '{"a":1}'""", "global-parameters", {"value": {"a": 1}}),
]


@pytest.mark.parametrize(("group", "options", "path", "expected"), OBJECTS)
def test_an_object_is_declared_listed_and_deleted(admin, node, group, options, path, expected):
    assert admin(f"{group} declare --name a/b {options}") == ""
    assert expected.items() <= http(node, "GET", f"/{path}/a%2Fb")[1].items()
    assert "│ a/b " in admin(f"{group} list")
    admin(f"{group} delete --name a/b")
    admin(f"{group} delete --name a/b", status=65)
    admin(f"{group} delete --name a/b --idempotently")


def test_a_binding_is_identified_by_its_key_and_arguments(admin, node):
    admin("declare queue --name q")
    ends = "--source amq.topic --destination-type queue --destination q --routing-key 'a.#'"
    admin(f"bindings declare {ends}")
    admin(f"""exchanges bind {ends} --arguments '{{"n":1}}'""")
    assert " n: 1 " in admin("bindings list --non-interactive")
    admin(f"""exchanges unbind {ends} --arguments '{{"n":1}}'""")
    assert [left["arguments"] for left in http(node, "GET", "/bindings/tool/e/amq.topic/q/q")[1]] == [{}]
    assert "NOT routed" in admin("publish message -e amq.topic -k b")
    assert "routed successfully" in admin("""publish message -e amq.topic -k a.b -m hi -p '{"type":"t"}'""")
    assert (
        admin("get messages -q q --non-interactive")
        == '2  false  amq.topic  a.b  0  type: "t",  hi  string \n'
    )


def test_a_shovel_moves_messages_and_definitions_restore_a_patched_policy(admin, node):
    for queue in "ab":
        admin(f"queues declare --name {queue}")
    uris = "--source-uri amqp:///tool --destination-uri amqp:///tool"
    admin(f"shovels declare_amqp091 --name s {uris} --source-queue a --destination-queue b")
    admin("publish message -k a -m moved")
    eventually(lambda: "moved" in admin("get messages --queue b"), "the shovel moves the message")
    admin("federation declare_upstream --name u --uri amqp:///tool --ttl 9")
    assert "expires: 9" in admin("parameters list --component federation-upstream")

    admin(
        """declare policy --name p --pattern z --apply-to all --definition '{"max-length":1,"expires":5}'"""
    )
    admin("""policies patch --name p --definition '{"message-ttl":2}'""")
    admin("policies update_definition --name p --definition-key max-length --new-value 3")
    admin("policies delete_definition_keys --name p --definition-keys expires")
    exported = admin("definitions export_from_vhost")
    admin("policies delete --name p")
    admin("definitions import_into_vhost --stdin", stdin=exported)
    assert http(node, "GET", "/policies/tool/p")[1]["definition"] == {"max-length": 3, "message-ttl": 2}
    assert "users" in json.loads(admin("export definitions"))


def test_a_payload_survives_pipes_files_and_a_wrong_path(admin, tmp_path):
    admin("declare queue name=q")
    payload, file = "\0\x1b\n" + "x" * 70_000, tmp_path / "payload"
    admin("publish routing_key=q", stdin=payload)
    assert payload in admin("get queue=q")
    take = "get queue=q ackmode=ack_requeue_false"
    admin(f"{take} payload_file={tmp_path}/missing/payload", status=1)
    admin(f"{take} -f tabel", status=1)
    file.write_text("old")
    eventually(lambda: admin(f"{take} payload_file={file}"), "the message is requeued")
    assert "empty" in admin(f"{take} payload_file={file}", status=1)
    assert file.read_text() == payload


def test_failures_have_the_exit_codes_of_their_syntax(admin, node):
    assert admin(f"health_check port_listener --port {node.amqp_port}") == "health check passed\n"
    for line, status, text in [
        ("health_check port_listener --port 1", 69, "health check failed"),
        ("-u nobody queues list", 65, "access denied"),
        ("-u nobody list queues", 1, "Access refused"),
        ("queues declare", 2, "--name"),
        ("queues declare --name q --arguments 7", 64, "JSON object"),
        ("declare queue name=q durabel=true", 1, "durabel"),
        ("declare queue durable=true", 1, '"name" is required'),
        ("delete queue name=", 1, "must not be empty"),
        ("-N missing list queues", 1, "[missing]"),
    ]:
        assert text in admin(line, status), line


def test_options_override_variables_and_files_in_both_formats(admin, shell, node, tmp_path):
    admin("queues declare --name q")
    port, file = node.http_port, tmp_path / "admin.conf"
    for text, options, variables in [
        (f"[east]\nhostname: localhost\nport = {port}\nssl = False\nvhost = tool", "-N east", {}),
        (f'[default]\nport = {port} # API\nvirtual_host = "tool"\npassword = "wrong"', "-p guest", {}),
        ("", f"-U http://guest:gu%65st@localhost:{port}/api -V tool", {}),
        ("[default]\nport = none", "-V tool", {"TARGET_PORT": str(port), "TARGET_VHOST": "wrong"}),
    ]:
        file.write_text(text)
        line = f"warren rabbitmqadmin -c {file} {options} list queues --columns name,vhost --non-interactive"
        done = shell(line, variables={f"RABBITMQADMIN_{name}": value for name, value in variables.items()})
        assert done.out == "q  tool \n", done
