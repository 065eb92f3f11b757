"""What RabbitMQ 4.3.6 prints and how it exits, command by command. `NODE` is the node's name."""

import json

import pytest
from kit import amqp

DONE = (
    "Done. Don't forget to grant the user permissions to some virtual hosts! "
    "See 'rabbitmqctl help set_permissions' to learn more.\n"
)
POLICY = '{"message-ttl":60000}'

# (command, exit code, standard output, standard error), in the order of an operator's morning.
MORNING = [
    ("rabbitmq-diagnostics -q ping", 0, "Ping succeeded\n", ""),
    (
        "rabbitmq-diagnostics check_running",
        0,
        "Checking if RabbitMQ is running on node NODE ...\n"
        "RabbitMQ on node NODE is fully booted and running\n",
        "",
    ),
    ("rabbitmq-diagnostics -q check_local_alarms", 0, "Node NODE reported no local alarms\n", ""),
    ("rabbitmq-diagnostics -q check_virtual_hosts", 0, "Node NODE reported all vhosts as running\n", ""),
    ("rabbitmqctl list_users", 0, "Listing users ...\nuser\ttags\nguest\t[administrator]\n", ""),
    ("rabbitmqctl -s list_users", 0, "guest\t[administrator]\n", ""),
    ("rabbitmqctl add_user bob secret", 0, 'Adding user "bob" ...\n' + DONE, ""),
    (
        "rabbitmqctl add_user bob secret",
        70,
        'Adding user "bob" ...\n',
        'Error:\nUser "bob" already exists\n',
    ),
    ("rabbitmqctl change_password bob new", 0, 'Changing password for user "bob" ...\n', ""),
    (
        "rabbitmqctl change_password nobody new",
        67,
        'Changing password for user "nobody" ...\n',
        'Error:\nUser "nobody" does not exist\n',
    ),
    (
        "rabbitmqctl set_user_tags bob monitoring management",
        0,
        'Setting tags for user "bob" to [monitoring, management] ...\n',
        "",
    ),
    ("rabbitmqctl authenticate_user bob new", 0, 'Authenticating user "bob" ...\nSuccess\n', ""),
    (
        "rabbitmqctl authenticate_user bob wrong",
        65,
        'Authenticating user "bob" ...\n',
        "Error:\nError: failed to authenticate user \"bob\"\nuser 'bob' - invalid credentials\n",
    ),
    ("rabbitmqctl add_vhost v1", 0, 'Adding vhost "v1" ...\n', ""),
    ("rabbitmqctl add_vhost v1", 0, 'Adding vhost "v1" ...\n', ""),
    ("rabbitmqctl -q list_vhosts name tracing", 0, "name\ttracing\n/\tfalse\nv1\tfalse\n", ""),
    (
        "rabbitmqctl set_permissions -p v1 bob ^a .* ''",
        0,
        'Setting permissions for user "bob" in vhost "v1" ...\n',
        "",
    ),
    ("rabbitmqctl -q list_permissions -p v1", 0, "user\tconfigure\twrite\tread\nbob\t^a\t.*\t\n", ""),
    (
        "rabbitmqctl list_permissions -p nosuch",
        65,
        'Listing permissions for vhost "nosuch" ...\n',
        "Virtual host 'nosuch' does not exist\n",
    ),
    (
        "rabbitmqctl set_permissions nobody .* .* .*",
        67,
        'Setting permissions for user "nobody" in vhost "/" ...\n',
        "Error:\nUser nobody does not exist\n",
    ),
    (
        "rabbitmqctl set_permissions -p nosuch bob .* .* .*",
        69,
        'Setting permissions for user "bob" in vhost "nosuch" ...\n',
        "Error:\nVirtual host nosuch does not exist\n",
    ),
    (
        "rabbitmqctl clear_permissions -p v1 bob",
        0,
        'Clearing permissions for user "bob" in vhost "v1" ...\n',
        "",
    ),
    (
        "rabbitmqctl set_vhost_limits -p v1 '{\"max-connections\": 5}'",
        0,
        'Setting vhost limits to "{"max-connections": 5}" for vhost "v1" ...\n',
        "",
    ),
    (
        "rabbitmqctl list_vhost_limits -p v1",
        0,
        'Listing limits for vhost "v1" ...\n{"max-connections":5}\n',
        "",
    ),
    (
        f"rabbitmqctl set_policy ttl '^tmp\\.' '{POLICY}' --apply-to queues --priority 3",
        0,
        f'Setting policy "ttl" for pattern "^tmp\\." to "{POLICY}" with priority "3" for vhost "/" ...\n',
        "",
    ),
    (
        "rabbitmqctl list_policies",
        0,
        'Listing policies for vhost "/" ...\nvhost\tname\tpattern\tapply-to\tdefinition\tpriority\n'
        f"/\tttl\t^tmp\\.\tqueues\t{POLICY}\t3\n",
        "",
    ),
    ("rabbitmqctl clear_policy ttl", 0, 'Clearing policy "ttl" on vhost "/" ...\n', ""),
    (
        "rabbitmqctl clear_policy ttl",
        69,
        'Clearing policy "ttl" on vhost "/" ...\n',
        "Error:\nParameter does not exist\n",
    ),
    ("rabbitmqctl set_cluster_name rabbits", 0, "Setting cluster name to rabbits ...\n", ""),
    (
        "rabbitmqctl purge_queue nosuch",
        65,
        "Purging queue 'nosuch' in vhost '/' ...\n",
        "Object (queue, stream, exchange, etc) was not found\n",
    ),
    (
        "rabbitmqctl delete_queue nosuch",
        64,
        "Deleting queue 'nosuch' on vhost '/' ...\n",
        "Error:\nNo such queue was found\n",
    ),
    ("rabbitmqctl delete_user bob", 0, 'Deleting user "bob" ...\n', ""),
    ("rabbitmqctl delete_user bob", 0, 'Deleting user "bob" ...\n', ""),
    ("rabbitmqctl delete_vhost v1", 0, 'Deleting vhost "v1" ...\n', ""),
    ("rabbitmqctl delete_vhost v1", 65, 'Deleting vhost "v1" ...\n', "Virtual host 'v1' does not exist\n"),
    (
        "rabbitmq-upgrade await_online_quorum_plus_one -q",
        0,
        "Target node seems to be the only one in a single node cluster, the command does not apply\n",
        "",
    ),
    (
        "rabbitmq-queues -q check_if_node_is_quorum_critical",
        0,
        "Node NODE seems to be the only one in a single node cluster, the check does not apply\n",
        "",
    ),
    (
        "rabbitmq-queues -q quorum_status nosuch",
        65,
        "",
        "queue 'nosuch' was not found in virtual host '/'\n",
    ),
    (
        "rabbitmqctl lst_queues",
        64,
        "",
        "\nCommand 'lst_queues' not found. \nDid you mean 'list_queues'? \n\n",
    ),
    ("rabbitmq-diagnostics pign", 64, "", "\nCommand 'pign' not found. \nDid you mean 'ping'? \n\n"),
]


def test_a_morning_with_rabbitmqctl_goes_as_with_rabbitmq(run, node):
    for line, status, out, err in MORNING:
        done = run(line)
        told = (done.status, done.out, done.err)
        assert told == (status, out.replace("NODE", node.name), err.replace("NODE", node.name)), line


@pytest.mark.parametrize(
    ("line", "status", "words"),
    [
        (
            "rabbitmqctl add_user",
            64,
            "Error (argument validation): not enough arguments.\nArguments given:\n\tadd_user\n",
        ),
        ("rabbitmqctl add_user a b c", 64, "too many arguments."),
        ("rabbitmqctl list_queues nosuch", 64, "Info key(s) nosuch are not supported"),
        ("rabbitmqctl list_queues --nosuch", 64, "Invalid options for this command:\n--nosuch : "),
        ("rabbitmqctl add_vhost w --default-queue-type nosuch", 65, "Default queue type must be one of"),
        ("rabbitmqctl await_online_nodes x", 65, "Argument must be a positive integer"),
        ("rabbitmqctl import_definitions /nosuch.json", 65, "/nosuch.json"),
        ("rabbitmqctl nosuch", 64, "\nCommand 'nosuch' not found. \n\nUsage\n"),
        ("rabbitmqctl", 64, "Available commands:"),
    ],
)
def test_a_wrong_command_line_says_what_is_wrong_and_how_it_goes(run, line, status, words):
    done = run(line)
    assert (done.status, done.out) == (status, "")
    assert words in done.err and "Usage" in done.err, done.err


def test_lists_come_in_the_forms_that_scripts_read(run, node):
    client = amqp.Client(*node.address).login()
    client.channel(1)
    client.call(1, "queue.declare", queue="tab\there", durable=True)
    client.call(1, "queue.declare", queue="jobs", durable=True)
    line = "rabbitmqctl list_queues name messages consumers arguments"
    table = run(line).out
    assert table == (
        "Timeout: 60.0 seconds ...\nListing queues for vhost / ...\nname\tmessages\tconsumers\targuments\n"
        "jobs\t0\t0\t[]\ntab\\there\t0\t0\t[]\n"
    )
    assert run(f"{line} --formatter csv").out == (
        '"name","messages","consumers","arguments"\n"jobs","0","0","[]"\n"tab\\there","0","0","[]"\n'
    )
    names = [queue["name"] for queue in json.loads(run(f"{line} --formatter json").out)]
    assert names == ["jobs", "tab\there"]
    assert run("rabbitmqctl list_queues name --formatter pretty_table -q").out.startswith("┌─")
    assert run("rabbitmqctl -q --no-table-headers list_queues name").out == "jobs\ntab\\there\n"

    (pid,) = run("rabbitmqctl -s list_connections pid").out.splitlines()
    assert run(f"rabbitmqctl close_connection '{pid}' 'go away'").status == 0
    client.expect_connection_close(320, "CONNECTION_FORCED - go away")
    for name in ("jobs", "tab\there"):
        assert run(f"rabbitmqctl -q delete_queue '{name}'").out == (
            "Queue was successfully deleted with 0 ready messages\n"
        )


def test_definitions_go_out_and_in(run, tmp_path):
    file = tmp_path / "all.json"
    assert run(f"rabbitmqctl export_definitions {file}").status == 0
    assert json.loads(run("rabbitmqctl export_definitions -").out) == json.loads(file.read_text())
    assert file.stat().st_mode & 0o77 == 0
    given = {"vhosts": [{"name": "imported"}]}
    done = run("rabbitmqctl import_definitions", stdin=json.dumps(given))
    assert done.status == 0 and "Successfully started definition import" in done.out
    assert run("rabbitmqctl delete_vhost imported").status == 0


def test_a_password_may_come_from_standard_input(run):
    assert run("rabbitmqctl add_user ann", stdin="s3cret\n").status == 0
    assert run("rabbitmqctl authenticate_user ann s3cret").status == 0
    assert run("rabbitmqctl add_user eve").status == 65
    assert run("rabbitmqctl delete_user ann").status == 0


def test_what_is_built_in_is_enabled_and_other_plugins_are_named(run, shell):
    # In the recipe of an image, where no node runs.
    assert shell("rabbitmq-plugins enable --offline rabbitmq_management rabbitmq_prometheus").status == 0
    refused = run("rabbitmq-plugins enable rabbitmq_management rabbitmq_top")
    assert refused.status == 69 and "rabbitmq_top" in refused.err
    assert "[E*] rabbitmq_management " in run("rabbitmq-plugins list").out
    assert run("rabbitmq-plugins -q is_enabled rabbitmq_management").status == 0


def test_rabbitmqs_server_is_warrens(shell):
    done = shell("warren rabbitmq-server --check-config --node-name here")
    assert done.status == 0 and 'node_name = "here"' in done.out


def test_the_settings_are_shown_without_secrets(run):
    variables = {"WARREN_HEARTBEAT_S": "30", "WARREN_DEFAULT_PASSWORD": "hunter2"}
    done = run("rabbitmqctl environment", variables=variables)
    assert done.status == 0 and "heartbeat_s = 30  # WARREN_HEARTBEAT_S\n" in done.out
    assert "hunter2" not in done.out


def test_a_join_recipe_goes_through_where_nothing_is_declared(run, node):
    for line, status in [("stop_app", 0), ("reset", 0), (f"join_cluster {node.name}", 70), ("start_app", 0)]:
        assert run(f"rabbitmqctl {line}").status == status, line
    told = run("rabbitmqctl join_cluster rabbit@elsewhere")
    assert told.status == 69 and "--seeds" in told.err


def test_what_has_no_meaning_here_says_what_to_do_instead(run):
    for line, words in [
        ("rabbitmqctl eval 'rabbit:status().'", "HTTP API"),
        ("rabbitmqctl deactivate_free_disk_space_monitoring", "set_disk_free_limit 0"),
        ("rabbitmq-diagnostics observer", "warren top"),
        ("rabbitmq-queues transfer_leadership q n2", "warren nodes"),
    ]:
        done = run(line)
        assert (done.status, done.out) == (69, "") and words in done.err, (line, done)
