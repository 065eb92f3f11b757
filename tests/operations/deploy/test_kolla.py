"""The files that kolla-ansible writes for OpenStack's broker, and the commands that it runs."""

import json
import re
import signal

import pytest
from kit.container import Network
from kit.wait import eventually

from .box_clients import http_status, round_trip, tls_context

LOGIN = ("openstack", "s3cret")
PID_FILE = "/var/lib/rabbitmq/mnesia/rabbitmq.pid"
VARIABLES = {"KOLLA_CONFIG_STRATEGY": "COPY_ALWAYS"}
HEALTH_CHECKS = "ping status check_running check_local_alarms check_port_connectivity check_virtual_hosts"
RETENTION = {"stream-max-segment-size-bytes": 1000, "max-age": "1800s"}
DEFINITIONS = {
    "vhosts": [{"name": "/"}],
    "users": [{"name": LOGIN[0], "password": LOGIN[1], "tags": "administrator"}],
    "permissions": [{"user": LOGIN[0], "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}],
    "policies": [
        {"vhost": "/", "name": "retention", "apply-to": "streams", "pattern": ".+", "definition": RETENTION}
    ],
}


def configure(box, hosts, certificates):
    ip = hosts[box.hostname]
    keys = {
        "listeners.ssl.1" if certificates else "listeners.tcp.1": f"{ip}:{5671 if certificates else 5672}",
        "cluster_partition_handling": "pause_minority",
        "management.listener.ip": ip,
        "management.listener.port": 15672,
        "management.load_definitions": "/etc/rabbitmq/definitions.json",
        "prometheus.tcp.ip": ip,
        "prometheus.tcp.port": 15692,
        "cluster_formation.peer_discovery_backend": "rabbit_peer_discovery_classic_config",
        **{f"cluster_formation.classic_config.nodes.{n}": f"rabbit@{host}" for n, host in enumerate(hosts)},
    }
    if certificates:
        keys |= {"listeners.tcp": "none", "management.listener.ssl": "true"}
        for option, source in zip(("certfile", "keyfile"), certificates[1:], strict=True):
            path = keys[f"ssl_options.{option}"] = keys[f"management.ssl.{option}"] = (
                f"/etc/rabbitmq/certs/{option}"
            )
            box.write(path, source.read_text())
    is_v6 = ":" in ip
    interface = "16#0," * 7 + "16#1" if is_v6 else ip.replace(".", ",")
    arguments = (
        "-kernel inetrc '/etc/rabbitmq/erl_inetrc' " + "-proto_dist inet6_tcp " * is_v6 + "+S 2:2 +sbwt none"
    )
    files = {
        "rabbitmq.conf": "".join(f"{key} = {value}\n" for key, value in keys.items()),
        "advanced.config": f"[{{kernel, [{{inet_dist_use_interface, {{{interface}}}}}, "
        "{inet_dist_listen_min, 25672}, {inet_dist_listen_max, 25672}]}].",
        "rabbitmq-env.conf": f"RABBITMQ_NODENAME=rabbit@{box.hostname}\nRABBITMQ_DIST_PORT=25672\n"
        f"RABBITMQ_LOG_BASE=/var/log/kolla/rabbitmq\nRABBITMQ_PID_FILE={PID_FILE}\n"
        f'RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS="{arguments}"\nRABBITMQ_CTL_ERL_ARGS=""\n'
        f"export ERL_EPMD_ADDRESS={ip}\n",
        "definitions.json": json.dumps(DEFINITIONS),
        "enabled_plugins": "[rabbitmq_management, rabbitmq_prometheus].",
    }
    for name, text in files.items():
        box.write(f"/etc/rabbitmq/{name}", text)
    box.write("/var/lib/rabbitmq/.erlang.cookie", "the-cluster-cookie\n")


@pytest.fixture
def deploy(container):
    """Starts a node for each address. They use the host's network, so each binds only its own address."""

    def deploy(*addresses, certificates=None):
        network, hosts = Network(), {f"control{n}": ip for n, ip in enumerate(addresses)}
        options = dict(
            command=["/usr/sbin/rabbitmq-server"], hosts=hosts, network=network, variables=VARIABLES
        )
        boxes = [container(hostname=host, **options) for host in hosts]
        for box in boxes:
            configure(box, hosts, certificates)
            box.start(ready="starting Warren")
            if box is not boxes[-1]:
                # The playbook starts the next node only after this command has succeeded.
                done = eventually(
                    lambda: box.exec(f"rabbitmqctl wait --timeout 1 {PID_FILE}"), "it has started"
                )
                assert "serves no clients" in done.stderr
                box.exec("unset KOLLA_CONFIG_STRATEGY; rabbitmqctl wait --timeout 1", status=75)
        for box in boxes:
            box.exec(f"rabbitmqctl wait --timeout 60 {PID_FILE}")
        boxes[0].exec(f"set -e; for check in {HEALTH_CHECKS}; do rabbitmq-diagnostics -q $check; done")
        return boxes

    return deploy


def test_a_single_node_serves_tls_on_the_same_addresses_as_rabbitmq(deploy, certificates):
    (box,) = deploy("127.0.0.11", certificates=certificates)
    tls = tls_context(certificates)
    round_trip(box, LOGIN, host="127.0.0.11", tls=tls)
    assert http_status(box, 15672, host="127.0.0.11", tls=tls) == 200
    assert http_status(box, 15671, tls=tls) == 200
    with pytest.raises(ConnectionRefusedError):
        http_status(box, 15672, tls=tls)


def test_a_single_node_on_ipv6_gets_a_vhost_and_a_user_for_a_service(deploy):
    (box,) = deploy("::1")

    def ctl(line):
        return box.exec(f"rabbitmqctl -q -n rabbit {line}").stdout

    assert re.fullmatch(r"4\.\d+\.\d+\n", box.exec("rabbitmqctl --version").stdout)
    assert json.loads(ctl("status --formatter json"))["rabbitmq_version"].startswith("4.")
    for line in ("enable_feature_flag all", "add_vhost nova", "add_user nova p", "set_user_tags nova"):
        ctl(line)
    ctl("set_permissions -p nova nova '.*' '.*' '.*'")
    assert "nova\tfalse" in ctl("list_vhosts name tracing").splitlines()
    assert {"user": "nova", "tags": []} in json.loads(ctl("list_users --formatter json"))
    assert json.loads(ctl("list_user_topic_permissions nova --formatter json")) == []
    assert "retention" in ctl("list_policies --silent")
    round_trip(box, ("nova", "p"), host="::1", virtual_host="nova")
    (queue,) = json.loads(ctl("list_queues -p nova --silent name type --formatter json"))
    assert queue.keys() == {"name", "type"}


def test_a_cluster_forms_and_restarts_a_drained_node(deploy):
    first, second, last = deploy("127.0.0.11", "127.0.0.12", "127.0.0.13")
    first.exec("rabbitmqctl await_online_nodes 3")

    def is_drained():
        status = last.exec("rabbitmq-diagnostics --formatter json status -n rabbit").stdout
        return json.loads(status)["is_under_maintenance"]

    flags = dict(
        line.split("\t") for line in last.exec("rabbitmqctl list_feature_flags -q").stdout.splitlines()
    )
    assert flags["maintenance_mode_status"] == "enabled"
    last.exec("rabbitmq-upgrade drain -n rabbit")
    assert is_drained()
    assert last.stop() == 0
    last.start()
    assert not is_drained()
    round_trip(last, LOGIN, host="127.0.0.13")

    for box in (first, second):
        box.stop(signal.SIGKILL)
    eventually(
        lambda: last.exec("rabbitmqctl wait --timeout 1", status=75), "a member without a majority fails"
    )
