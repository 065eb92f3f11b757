"""What Testcontainers' RabbitMQ modules do to the image: their variables, files, waits and commands."""

import re

import pika
import pytest
from kit.http import http

from .box_clients import http_status, round_trip, tls_context

TLS_FILES = {
    "cacertfile": "/etc/rabbitmq/ca_cert.pem",
    "certfile": "/etc/rabbitmq/rabbitmq_cert.pem",
    "keyfile": "/etc/rabbitmq/rabbitmq_key.pem",
}
TLS_VARIABLES = {f"RABBITMQ_SSL_{option.upper()}": path for option, path in TLS_FILES.items()}
ADMIN = ("ann", "s3cret")
REFUSED = (pika.exceptions.AMQPConnectionError, OSError)


@pytest.fixture
def create(container, certificates):
    """Every module sets the first user. That and the wait for the startup line are all that .NET's does."""

    def create(**variables):
        box = container(
            variables=dict(RABBITMQ_DEFAULT_USER=ADMIN[0], RABBITMQ_DEFAULT_PASS=ADMIN[1], **variables)
        )
        for inside, source in zip(TLS_FILES.values(), certificates, strict=True):
            box.write(inside, source.read_text())
        return box

    return create


def test_python_sets_the_port_and_the_vhost(create):
    box = create(RABBITMQ_NODE_PORT="5673", RABBITMQ_DEFAULT_VHOST="shop").start()
    round_trip(box, ADMIN, port=5673, virtual_host="shop")
    with pytest.raises(pika.exceptions.ProbableAuthenticationError):
        round_trip(box, port=5673, virtual_host="shop")
    # The generic strategies that wait for a port, and for the image's health check.
    box.exec(
        "cat /proc/net/tcp* | awk '{print $2}' | grep -i ':0*1629' && /bin/bash -c '</dev/tcp/localhost/5673'"
    )
    box.exec(box.image.config["Healthcheck"]["Test"][1:])


# The arguments of `rabbitmqadmin`, the object's path in the HTTP API, and the fields that it must have.
DECLARATIONS = [
    ("declare vhost name=shop tracing=true", "vhosts/shop", {"tracing": True}),
    (
        "declare vhost_limit vhost=shop name=max-queues value=7",
        "vhost-limits/shop",
        {"value": {"max-queues": 7}},
    ),
    ("declare user name=bob password=a=b tags=", "users/bob", {"tags": []}),
    (
        "declare user name=eve password=p tags=management,monitoring",
        "users/eve",
        {"tags": ["management", "monitoring"]},
    ),
    (
        "declare permission vhost=shop user=bob configure=^c write=.* read=",
        "permissions/shop/bob",
        {"configure": "^c", "write": ".*", "read": ""},
    ),
    ("declare queue name=jobs", "queues/%2F/jobs", {"durable": True, "auto_delete": False}),
    (
        '--vhost=shop declare queue name=brief auto_delete=true durable=false arguments={"x-message-ttl":9}',
        "queues/shop/brief",
        {"durable": False, "auto_delete": True},
    ),
    ("declare exchange name=in type=direct", "exchanges/%2F/in", {"type": "direct", "durable": True}),
    (
        "--vhost=shop declare exchange name=x type=topic auto_delete=false internal=true durable=false",
        "exchanges/shop/x",
        {"internal": True, "durable": False},
    ),
    ("declare binding source=in destination=jobs", "bindings/%2F/e/in/q/jobs", {"routing_key": ""}),
    (
        '--vhost=shop declare binding source=amq.topic destination=x routing_key=a.# arguments={"n":1} '
        "destination_type=exchange",
        "bindings/shop/e/amq.topic/e/x",
        {"routing_key": "a.#", "arguments": {"n": 1}},
    ),
    (
        'declare policy --vhost=shop name=ha pattern=.* definition={"ha-mode":"all"}',
        "policies/shop/ha",
        {"apply-to": "all", "priority": 0},
    ),
    (
        'declare operator_policy name=cap pattern=^j priority=2 apply-to=queues definition={"max-length":5}',
        "operator-policies/%2F/cap",
        {"apply-to": "queues", "priority": 2, "definition": {"max-length": 5}},
    ),
    (
        'declare parameter component=federation-upstream name=up value={"uri":"amqp://"}',
        "parameters/federation-upstream/%2F/up",
        {"value": {"uri": "amqp://"}},
    ),
]


def test_java_and_go_run_commands_as_soon_as_the_node_has_started(create):
    box = create().start()
    for line, path, expected in DECLARATIONS:
        box.exec(["rabbitmqadmin", *line.split()])
        with box.network:
            _, found = http(box, "GET", f"/{path}", user=":".join(ADMIN))
        (found,) = found if isinstance(found, list) else [found]
        assert expected.items() <= found.items(), line
    assert re.findall(r"jobs|brief", box.exec("rabbitmqadmin list queues").stdout) == ["jobs", "brief"]
    box.exec("rabbitmqadmin -u guest list queues", status=1)

    plugins = ["rabbitmq_shovel_prometheus", "rabbitmq_queue_federation", "rabbitmq_mqtt"]
    box.exec(["rabbitmq-plugins", "enable", *plugins])
    for plugin in plugins:
        assert f"{plugin} is enabled" in box.exec(["rabbitmq-plugins", "is_enabled", plugin]).stdout
    box.exec("bash -c '</dev/tcp/localhost/1883'")
    assert http_status(box, 15672) == 200
    round_trip(box, ADMIN)


@pytest.mark.parametrize(
    ("extension", "text"),
    [
        ("conf", "log.console.level = debug\n"),
        ("config", "[{rabbit, [{log, [{console, [{level, debug}]}]}]}].\n"),
    ],
)
def test_java_copies_a_configuration_file(create, extension, text):
    path = f"/etc/rabbitmq/rabbitmq-custom.{extension}"
    box = create(RABBITMQ_CONFIG_FILE=path)
    box.write(path, text)
    log = box.start().log()
    assert 'log_level="debug"' in log and f"config file(s) : {path}" in log


@pytest.mark.parametrize(
    ("options", "needs_certificate"),
    [
        ({"VERIFY": "verify_none"}, False),
        ({"VERIFY": "verify_peer", "FAIL_IF_NO_PEER_CERT": "false", "DEPTH": "2"}, False),
        ({}, True),
    ],
)
def test_java_configures_tls_with_variables(create, certificates, options, needs_certificate):
    box = create(**TLS_VARIABLES, **{f"RABBITMQ_SSL_{key}": value for key, value in options.items()}).start()
    round_trip(box, ADMIN, tls=tls_context(certificates, identified=needs_certificate))
    assert http_status(box, 15671, tls=tls_context(certificates)) == 200
    if needs_certificate:
        with pytest.raises(REFUSED):
            round_trip(box, ADMIN, tls=tls_context(certificates))


def test_tls_variables_do_not_override_a_file(create):
    box = create(**TLS_VARIABLES, RABBITMQ_SSL_VERIFY="verify_none")
    box.write("/etc/rabbitmq/rabbitmq.conf", "ssl_options.verify = verify_peer\n")
    assert box.start(ready="configure TLS in that file only").wait() == 78


def test_go_configures_tls_with_a_file_and_waits_for_the_listener(create, certificates):
    path = "/etc/rabbitmq/rabbitmq-testcontainers.conf"
    box = create(RABBITMQ_CONFIG_FILE=path)
    options = TLS_FILES | {"depth": 0, "verify": "verify_peer", "fail_if_no_peer_cert": "true"}
    lines = [
        "default_user = ann",
        "default_pass = s3cret",
        "listeners.tcp = none",
        "listeners.ssl.default = 5671",
    ]
    box.write(path, "\n".join(lines + [f"ssl_options.{key} = {value}" for key, value in options.items()]))
    assert "started TLS (SSL) listener on [::]:5671" in box.start().log()
    round_trip(box, ADMIN, tls=tls_context(certificates, identified=True))
    for tls in (None, tls_context(certificates)):
        with pytest.raises(REFUSED):
            round_trip(box, ADMIN, tls=tls)
