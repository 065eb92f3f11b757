"""What the puppet-rabbitmq module does: its configuration files, its facts, and its providers' commands.

A provider compares a listing with the manifest, so each listing must show exactly what was set.
"""

import json
import re
import shlex

from kit.http import http

from .box_clients import http_status, round_trip, tls_context

TLS_OPTIONS = """{cacertfile, "/tls/ca"}, {certfile, "/tls/cert"}, {keyfile, "/tls/key"},
    {secure_renegotiate, true}, {reuse_sessions, true}, {honor_cipher_order, true},
    {verify, verify_peer}, {fail_if_no_peer_cert, true}, {versions, ['tlsv1.2', 'tlsv1.3']}"""
RABBITMQ_CONFIG = """[
{ssl, [{versions, ['tlsv1.2', 'tlsv1.3']}]},
{rabbit, [{heartbeat, 30}, {loopback_users, [<<"guest">>]},
    {cluster_nodes, {['rabbit@box'], disc}}, {cluster_partition_handling, ignore}, {quorum_cluster_size, 3},
    {quorum_membership_reconciliation_enabled, true}, {quorum_membership_reconciliation_auto_remove, false},
    {quorum_membership_reconciliation_interval, 9}, {quorum_membership_reconciliation_trigger_interval, 9},
    {quorum_membership_reconciliation_target_group_size, 3}, {collect_statistics_interval, 5000},
    {tcp_listen_options, [binary, {packet, raw}, {reuseaddr, true}, {keepalive, true}, {backlog, 128},
        {sndbuf, 4096}, {recbuf, 4096}, {nodelay, true}, {linger, {true, 0}}, {exit_on_close, false}]},
    {tcp_listeners, []}, {ssl_listeners, [{"127.0.0.1", 5671}]}, {ssl_options, [TLS, {depth, 2}]},
    {default_user, <<"guest">>}, {default_pass, <<"guest">>}]},
{kernel, []},
{rabbitmq_management, [{listener, [{ip, "127.0.0.1"}, {port, 15671},
    {cowboy_opts, [{max_request_line_length, 9000}]}, {ssl, true}, {ssl_opts, [TLS]}]}]},
{rabbitmq_stomp, [{tcp_listeners, [6163]}, {ssl_listeners, [6164]}]}
].""".replace("TLS", TLS_OPTIONS)
LDAP_CONFIG = """[{rabbit, [{auth_backends, [rabbit_auth_backend_internal, rabbit_auth_backend_ldap]}]},
{rabbitmq_auth_backend_ldap, [{other_bind, anon}, {servers, ["127.0.0.1"]},
    {user_dn_pattern, "cn=${username},dc=example"}, {use_ssl, false}, {port, 389}, {log, false}]}]."""
ADMIN = "/usr/local/bin/rabbitmqadmin --user=guest --password=guest -c /etc/rabbitmq/rabbitmqadmin.conf"


def agent(box):
    """Runs commands as the agent does: as root, without the service's variables, with stderr in stdout."""

    def run(line, status=0):
        line = f"unset RABBITMQ_CONF_ENV_FILE; {line} 2>&1"
        return box.exec(line, user="0:0", variables={"HOME": "/tmp"}, status=status).stdout

    return run


def test_the_classic_file_with_tls_and_plugins_that_are_enabled_later(container, certificates):
    box = container(hostname="box.example.com", variables={"RABBITMQ_ERLANG_COOKIE": "cookie"})
    for name, source in zip(("ca", "cert", "key"), certificates, strict=True):
        box.write(f"/tls/{name}", source.read_text())
    box.write("/etc/rabbitmq/rabbitmq.config", RABBITMQ_CONFIG)
    box.write("/etc/rabbitmq/rabbitmq-env.conf", "export ERL_INETRC=/etc/rabbitmq/inetrc\n")
    box.write("/etc/rabbitmq/enabled_plugins", "% managed\n[].\n")
    box.write(
        "/etc/rabbitmq/rabbitmqadmin.conf",
        "[default]\nssl = True\nssl_ca_cert_file = /tls/ca\nssl_cert_file = /tls/cert\n"
        "ssl_key_file = /tls/key\nport = 15671\nhostname = localhost\n",
    )
    run, tls = agent(box.start()), tls_context(certificates, identified=True)
    round_trip(box, tls=tls)
    assert run("rabbitmq-plugins list -e -m").split() == []
    run("rabbitmq-plugins enable rabbitmq_management")
    run("rabbitmq-plugins enable rabbitmq_stomp --online")
    run("bash -c '</dev/tcp/localhost/6163 && </dev/tcp/localhost/6164'")
    assert http_status(box, 15671, tls=tls) == 200
    assert run(f"{ADMIN} declare queue name=jobs") == "queue declared\n"
    assert "UnknownIssuer" in run(f"{ADMIN} --ssl-ca-cert-file= list queues", status=1)
    assert "jobs" in run(f"{ADMIN} --ssl-ca-cert-file= -k list queues")
    run(f"{ADMIN} --ssl-cert-file= list queues", status=1)


def test_a_plugin_is_listed_only_while_it_is_enabled(container):
    box, ldap = container(), "rabbitmq_auth_backend_ldap"
    box.write("/etc/rabbitmq/rabbitmq.config", LDAP_CONFIG)
    box.write("/etc/rabbitmq/enabled_plugins", "[rabbitmq_shovel].")
    run = agent(box.start())
    assert f"{ldap} is not enabled" in box.log()
    assert run("rabbitmq-plugins list -e -m").split() == ["rabbitmq_shovel"]
    run(f"rabbitmq-plugins is_enabled {ldap}", status=69)
    run("rabbitmq-plugins disable rabbitmq_shovel")
    assert "Restart" in run(f"rabbitmq-plugins enable {ldap}", status=69)
    run("rabbitmqctl stop_app")
    box.stop()
    assert f"{ldap} is not enabled" not in box.start().log()
    assert run("rabbitmq-plugins list -e -m").split() == [ldap]
    overridden = box.exec(
        "rabbitmq-plugins list -e -m", variables={"RABBITMQ_ENABLED_PLUGINS": "rabbitmq_shovel"}
    )
    assert overridden.stdout.split() == ["rabbitmq_shovel"]
    assert "Restart" in run(f"rabbitmq-plugins disable {ldap}", status=69)


def test_facts_and_providers_read_back_what_was_set(container):
    box = container()
    box.write("/etc/rabbitmq/rabbitmq.conf", "listeners.tcp.default = 5672\nmanagement.tcp.port = 15672\n")
    box.write(
        "/etc/rabbitmq/advanced.config",
        "[{kernel, []}, {rabbit, []}, {rabbitmq_management, [{cowboy_opts, []}]},\n"
        "{rabbitmq_shovel, [{shovels, []}]}].",
    )
    box.write("/etc/rabbitmq/rabbitmqadmin.conf", "[default]\nport = 15672\n")
    run = agent(box.start())

    def listed(what):
        return [
            line.split("\t") for line in run(f"rabbitmqctl list_{what} -q --no-table-headers").splitlines()
        ]

    run("wget -q -O /usr/local/bin/rabbitmqadmin http://127.0.0.1:15672/cli/rabbitmqadmin")
    version = re.search(r"RabbitMQ.*?([\d.]+)", run("rabbitmqctl -q status"))[1]
    assert version.startswith("4.") and run("rabbitmqadmin --version") == f"rabbitmqadmin {version}\n"
    name = run("rabbitmqctl eval 'node().'").strip()
    assert name.endswith("@box") and run("rabbitmqctl status").startswith(f"Status of node {name}")
    assert run("rabbitmqctl eval 'application:get_env(rabbit, plugins_dir).'") == "undefined\n"
    run("rabbitmqctl set_cluster_name east")
    assert "Cluster name: east" in run("rabbitmqctl -q cluster_status").splitlines()

    run("rabbitmqctl add_vhost shop --description 'a shop' --default-queue-type quorum --tags a,b")
    run("rabbitmqctl update_vhost_metadata shop --description 'the shop'")
    assert ["shop", "the shop", "quorum", "[a, b]"] in listed(
        "vhosts name,description,default_queue_type,tags -s"
    )

    password = 'a "b"), c.'
    run(f"rabbitmqctl add_user ann {shlex.quote(password)} && rabbitmqctl set_user_tags ann administrator")
    assert ["ann", "[administrator]"] in listed("users")
    for attempt in (password, "wrong"):
        arguments = f'list_to_binary("ann"), list_to_binary({json.dumps(attempt)})'
        result = run(f"rabbitmqctl eval 'rabbit_access_control:check_user_pass_login({arguments}).'")
        assert ("refused" in result) == (attempt != password)
    run("rabbitmqctl set_permissions -p shop ann '^a' '.*' ''")
    assert listed("user_permissions ann") == [["shop", "^a", ".*", ""]]

    run("""rabbitmqctl set_policy -p / --priority 1 --apply-to queues cap '^j' '{"max-length":5}'""")
    assert listed("policies -p /") == [["/", "cap", "^j", "queues", '{"max-length":5}', "1"]]
    run("""rabbitmqctl set_parameter -p / federation-upstream up '{"uri":"amqp://"}'""")
    assert listed("parameters -p /") == [["federation-upstream", "up", '{"uri":"amqp://"}']]

    run(f"""{ADMIN} declare queue --vhost=/ name=jobs durable=true 'arguments={{"x-message-ttl":9}}'""")
    ((*queue, arguments),) = listed("queues -p / name durable auto_delete arguments")
    assert queue == ["jobs", "true", "false"] and '{"x-message-ttl",9}' in arguments
    run(f"{ADMIN} declare exchange --vhost=/ name=in type=topic internal=false durable=false arguments={{}}")
    assert ["in", "topic", "false", "false", "[]"] in listed(
        "exchanges -p / name type internal durable arguments"
    )
    ends = "source=in destination=jobs destination_type=queue"
    for key in ("a.#", ""):
        run(f"""{ADMIN} declare binding {ends} 'routing_key={key}' arguments={{}}""")
        assert ["in", "queue", key, "[]"] in listed(
            "bindings -p / source_name destination_kind routing_key arguments"
        )
        run(f"{ADMIN} delete binding {ends} 'properties_key={key}'")
        with box.network:
            assert http(box, "GET", "/bindings/%2F/e/in/q/jobs") == (200, [])
