"""What entrypoint scripts and Dockerfiles written for RabbitMQ do: definitions, plugins, a detached node."""

import contextlib
import json
import os
import signal
import socket

import pytest
from kit import amqp, stream
from kit.cluster import free_port

ANN = {
    "users": [{"name": "ann", "password": "secret", "tags": ["administrator"]}],
    "permissions": [{"user": "ann", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}],
}
JOBS = {"queues": [{"name": "jobs", "vhost": "/", "durable": True}]}
DANGLING = {
    "bindings": [{"source": "amq.topic", "vhost": "/", "destination": "gone", "destination_type": "queue"}]
}


class Host:
    """A machine with RabbitMQ's files and variables."""

    def __init__(self, shell, folder):
        self.shell, self.folder = shell, folder
        self.amqp, self.stomp, self.metrics = free_port(), free_port(), free_port()
        self.stream = free_port()
        self.plugins, self.pid = folder / "enabled_plugins", folder / "pid"
        self.plugins.write_text("[].")
        (folder / "definitions").mkdir()
        (folder / "rabbitmq.conf").write_text(
            f"listeners.tcp.1 = 127.0.0.1:{self.amqp}\n"
            f"stomp.listeners.tcp.1 = 127.0.0.1:{self.stomp}\n"
            f"stream.listeners.tcp.1 = 127.0.0.1:{self.stream}\n"
            f"prometheus.tcp.ip = 127.0.0.1\nprometheus.tcp.port = {self.metrics}\n"
            f"load_definitions = {folder}/definitions\n"
        )
        self.variables = {
            "RABBITMQ_CONFIG_FILE": str(folder / "rabbitmq.conf"),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(self.plugins),
            "RABBITMQ_PID_FILE": str(self.pid),
            "HOME": str(folder),
            "SYS_PREFIX": str(folder),
            "WARREN_DATA_DIR": str(folder / "data"),
            "WARREN_CLUSTER_LISTEN": f"127.0.0.1:{free_port()}",
            "WARREN_HTTP_LISTEN": "none",
            "WARREN_SHARDS": "1",
        }

    def __call__(self, line):
        own_node = "" if line.startswith("warren") else f" --data-dir {self.folder / 'data'}"
        return self.shell(line + own_node, variables=self.variables)

    def define(self, name, document):
        (self.folder / "definitions" / name).write_text(json.dumps(document))

    def start(self):
        started = self("warren rabbitmq-server -detached")
        assert started.status == 0, started.err
        assert self(f"rabbitmqctl wait {self.pid}").status == 0


@pytest.fixture
def host(shell, tmp_path_factory):
    made = Host(shell, tmp_path_factory.mktemp("host"))
    yield made
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        os.kill(int(made.pid.read_text()), signal.SIGKILL)


def is_open(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def test_definitions_replace_the_default_user_and_are_imported_on_every_start(host):
    host.define("1.json", ANN)
    host.define("2.json", JOBS)
    host.start()
    assert host("rabbitmqctl -s list_users").out == "ann\t[administrator]\n"
    assert host("rabbitmqctl delete_queue jobs").status == 0
    assert host("rabbitmqctl stop").status == 0
    assert not host.pid.exists() and host("rabbitmqctl stop --idempotent").status == 0

    host.start()
    client = amqp.Client("127.0.0.1", host.amqp).login("ann", "secret")
    assert client.ready(client.channel(), "jobs") == 0


@pytest.mark.parametrize(
    ("document", "reason"),
    [({"users": [{"name": "ann", "password_hash": "${HASH}"}]}, "not_base64"), (DANGLING, "no queue 'gone'")],
)
def test_invalid_definitions_stop_the_startup(host, document, reason):
    host.define("bad.json", document)
    done = host("warren server")
    assert done.status == 1 and "bad.json" in done.err and reason in done.err, done.err
    assert "listening for amqp" not in done.err


def test_the_stream_plugin_opens_its_listener_and_disconnects_its_clients_when_disabled(host):
    host.define("1.json", ANN)
    host.start()
    assert not is_open(host.stream)
    assert host("rabbitmq-plugins enable rabbitmq_stream").status == 0
    with stream.Connection(("127.0.0.1", host.stream)).login(user="ann", password="secret") as client:
        assert host("rabbitmq-plugins disable rabbitmq_stream").status == 0
        client.eof()
    assert not is_open(host.stream)


def test_the_event_exchange_is_enabled_without_a_restart(host):
    host.start()
    assert host("rabbitmq-plugins is_enabled rabbitmq_event_exchange").status == 69
    assert "amq.rabbitmq.event" not in host("rabbitmqctl list_exchanges").out
    assert host("rabbitmq-plugins enable rabbitmq_event_exchange").status == 0
    assert host("rabbitmq-plugins is_enabled rabbitmq_event_exchange").status == 0
    assert "amq.rabbitmq.event" in host("rabbitmqctl list_exchanges").out


def test_enabling_the_plugin_of_a_configured_backend_needs_a_restart(host):
    with open(host.folder / "rabbitmq.conf", "a") as conf:
        conf.write("auth_backends.1 = internal\nauth_backends.2 = ldap\nauth_ldap.servers.1 = 127.0.0.1\n")
        conf.write("auth_ldap.other_bind.user_dn = cn=warren\nauth_ldap.other_bind.password = hunter2\n")
    host.start()
    assert host("rabbitmq-plugins enable rabbitmq_auth_backend_oauth2").status == 0
    done = host("rabbitmq-plugins enable rabbitmq_auth_backend_ldap")
    assert done.status == 69 and "Restart" in done.err, done
    shown = host("rabbitmqctl environment").out
    assert "cn=warren" in shown and "hunter2" not in shown


def test_plugins_are_written_to_the_file_and_open_and_close_their_listeners(host):
    assert host("rabbitmq-plugins enable rabbitmq_prometheus").status == 0, "no node runs, as in a Dockerfile"
    assert host("rabbitmq-plugins enable rabbitmq_stomp rabbitmq_top").status == 69
    assert host.plugins.read_text() == "[rabbitmq_prometheus].\n"
    host.start()
    assert (is_open(host.metrics), is_open(host.stomp)) == (True, False)

    assert host("rabbitmq-plugins enable --offline rabbitmq_stomp").status == 0
    assert host("rabbitmq-plugins is_enabled rabbitmq_stomp").status == 69 and not is_open(host.stomp)
    assert host("rabbitmq-plugins set rabbitmq_stomp").status == 0
    assert (is_open(host.metrics), is_open(host.stomp)) == (False, True)
    assert host("rabbitmq-plugins list -E -m").out == "rabbitmq_stomp\n"

    assert host("rabbitmq-plugins disable rabbitmq_stomp").status == 0
    assert not is_open(host.stomp) and host.plugins.read_text() == "[].\n"

    assert host("rabbitmq-plugins -n rabbit@elsewhere enable rabbitmq_stomp").status == 69
    assert host.plugins.read_text() == "[].\n"
    assert f"Enabled plugins file: {host.plugins}\n" in host("rabbitmq-plugins directories -s").out
    assert host("rabbitmq-plugins enable rabbitmq_peer_discovery_k8s rabbitmq_auth_backend_cache").status == 0

    for _ in range(2):
        done = host("rabbitmq-plugins enable rabbitmq_message_deduplication")
        assert done.status == 69 and "Restart" in done.err, done
    assert host("rabbitmqctl stop").status == 0
    host.start()
    assert host("rabbitmq-plugins enable rabbitmq_message_deduplication").status == 0
