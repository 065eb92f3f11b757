"""Every bundled tool reaches the selected broker, and no other broker of the host."""

import contextlib
import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from features.commands import reference
from features.dev.host import PROGRAMS, Host
from kit.container import has_namespaces
from kit.wait import eventually

pytestmark = pytest.mark.skipif(not has_namespaces(), reason="a network of its own needs root")

# Commands that must succeed, in this order. Each one needs the node.
PROBES = [
    "warren queues declare jobs --type quorum",
    "warren publish jobs --body hello",
    "warren consume jobs --count 1",
    "warren bench run --messages 10",
    "warren bench stream --messages 10",
    "warren bench churn channel --count 2",
    "warren bench declare --count 2",
    "warren bench connections --count 2 --hold 0",
    "rabbitmqctl purge_queue jobs",
    "rabbitmqctl -n rabbit status",
    "rabbitmq-diagnostics check_running",
    "rabbitmq-plugins enable --online rabbitmq_shovel",
    "rabbitmq-queues quorum_status jobs",
    "rabbitmq-streams list_stream_connections",
    "rabbitmq-upgrade revive",
    "rabbitmqadmin purge queue name=jobs",
    "rabbitmqadmin -H localhost purge queue name=jobs",
    "rabbitmqadmin queues purge --name jobs",
]
# These run a broker, end the node, or continue for a while.
NOT_WALKED = {"server", "dev", "bench", "top", "stop", "shutdown", "stop_app", "drain", "suspend_listeners"}


@pytest.fixture(scope="module")
def host(binary, tmp_path_factory):
    with contextlib.closing(Host(binary, tmp_path_factory.mktemp("host"))) as made:
        yield made


@pytest.fixture(scope="module")
def installation(host):
    """The variables and files with which the host's user selects the installed broker."""
    (host.folder / "enabled_plugins").write_text("[rabbitmq_management,rabbitmq_stream].")
    (host.folder / ".rabbitmqadmin.conf").write_text("[default]\nhostname = localhost\nport = 15672\n")
    return {
        "WARREN_DATA_DIR": str(host.folder / "installed"),
        "RABBITMQ_NODENAME": "rabbit@localhost",
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(host.folder / "enabled_plugins"),
        "RABBITMQADMIN_TARGET_PORT": "15672",
    }


@pytest.fixture(scope="module")
def installed(host, installation):
    node, _ = host.start(["rabbitmq-server"], installation)
    host.run("warren vhosts add installed", installation)
    return node


@pytest.fixture(scope="module")
def dev(host, installation, installed):
    return host.dev(installation | {"WARREN_NODE": "http://127.0.0.1:15672"}, nodes=2)


def all_commands(host):
    """Returns the commands in each tool's help. Those that need an argument end with a usage error."""
    lines = re.findall(r"^#+ `?(warren [a-z -]+)", reference.PAGE.read_text(), re.MULTILINE)
    for program in sorted(set(PROGRAMS) - {"rabbitmq-server", "rabbitmqadmin"}):
        names = re.findall(r"^   (\w+) ", host.run(f"{program} help"), re.MULTILINE)
        lines += [f"{program} {name}" for name in names]
    version_1 = re.findall(
        r"^  ((?:list|show) \w+)", host.run("rabbitmqadmin help subcommands"), re.MULTILINE
    )
    version_2 = re.findall(r"^  (\w+) .*\blist\b", host.run("rabbitmqadmin --help"), re.MULTILINE)
    assert version_1 and version_2
    lines += [f"rabbitmqadmin {name}" for name in version_1 + [f"{group} list" for group in version_2]]
    return [line for line in lines if NOT_WALKED.isdisjoint(line.split())]


def test_each_tool_reaches_the_broker_of_warren_dev(host, installed, dev):
    assert {line.split()[0] for line in PROBES} == {"warren", *PROGRAMS} - {"rabbitmq-server"}
    with host.untouched(installed):
        for line in PROBES:
            host.run(line, dev)
    assert "shovel" not in (host.folder / "enabled_plugins").read_text()
    assert "rabbitmq_shovel" in host.run("rabbitmq-plugins list -E -m", dev).split()
    assert "/warren-dev-" in host.run("which rabbitmqctl", dev)


def test_no_command_reaches_the_installed_broker(host, installed, installation):
    lines, dev = all_commands(host), host.dev(installation)
    assert {line.split()[0] for line in lines} == {"warren", *PROGRAMS} - {"rabbitmq-server"}
    with host.untouched(installed), ThreadPoolExecutor(4) as pool:
        codes = list(pool.map(lambda line: host.attempt(line, dev).returncode, lines))
    assert codes.count(0) > 100


def test_the_check_notices_a_connection(host, installed):
    with pytest.raises(AssertionError, match="15672"), host.untouched(installed):
        host.run("bash -c ': </dev/tcp/127.0.0.1/15672'")


@pytest.mark.parametrize(
    "line",
    [
        "warren vhosts list --node http://127.0.0.1:15672",
        "warren vhosts list --data-dir installed",
        "rabbitmqctl list_vhosts --data-dir installed",
        "rabbitmqadmin --port 15672 list vhosts",
        "rabbitmqadmin -c .rabbitmqadmin.conf vhosts list",
        "env RABBITMQADMIN_TARGET_PORT=15672 rabbitmqadmin vhosts list",
    ],
)
def test_an_explicit_option_overrides_warren_dev(host, dev, line):
    assert "installed" in host.run(line, dev)


def test_without_warren_dev_the_tools_reach_the_installed_broker(host, dev):
    elsewhere = {"HOME": "/nonexistent"}
    for line in ["warren vhosts list", "rabbitmqctl list_vhosts", "rabbitmqadmin list vhosts"]:
        assert "installed" in host.run(line, elsewhere)
    host.run("warren bench declare --count 1 --queue-prefix default --keep")
    assert "default-0" in host.run("warren queues --data-dir installed")


def test_stop_app_and_start_app_act_on_the_named_node_of_warren_dev(host, installed, dev):
    first, second = (
        f"warren bench connections --count 1 --hold 0 --uris {url}" for url in dev["AMQP_URLS"].split(",")
    )
    with host.untouched(installed):
        for option, stopped, running in [("", first, second), ("-n dev2", second, first)]:
            host.run(f"rabbitmqctl {option} stop_app", dev)
            assert host.attempt(stopped, dev).returncode != 0
            host.run(running, dev)
            host.run(f"rabbitmqctl {option} start_app", dev)
            host.run(stopped, dev)


def fixture_variables(host, port):
    """The variables of pytest-rabbitmq, in a directory that is too deep for a socket address."""
    home = host.folder / f"{port}{'-' * 100}"
    return {
        "RABBITMQ_LOG_BASE": str(home / "log"),
        "RABBITMQ_MNESIA_BASE": str(home / "mnesia"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(host.folder / f"plugins-{port}"),
        "RABBITMQ_NODE_PORT": str(port),
        "RABBITMQ_DIST_PORT": str(port + 1),
        "RABBITMQ_NODENAME": f"rabbitmq-test-{port}",
    }


def test_brokers_of_a_fixture_run_side_by_side_and_are_not_confused(host, installed):
    first, second = fixture_variables(host, 11000), fixture_variables(host, 11010)
    with host.untouched(installed):
        for variables in (first, second):
            host.start(["rabbitmq-server"], variables)
            host.run(f"warren queues declare {variables['RABBITMQ_NODENAME']}", variables)
        for variables in (first, second):
            assert host.run("rabbitmqctl -s list_queues name", variables).split() == [
                variables["RABBITMQ_NODENAME"]
            ]
        host.run("rabbitmq-plugins enable rabbitmq_shovel", first)
        assert host.run("rabbitmq-plugins list -e -m", first).split() == ["rabbitmq_shovel"]

        host.run("rabbitmqctl stop", first)
        for line in [
            "rabbitmqctl list_queues",
            "warren queues",
            "warren bench declare",
            "rabbitmqadmin list queues",
        ]:
            assert host.attempt(line, first | {"HOME": "/nonexistent"}).returncode != 0


def test_rabbitmq_nodename_selects_a_node(host, installed):
    hare = {"RABBITMQ_NODENAME": "hare"}
    assert host.attempt("rabbitmqctl ping", hare).returncode == 69
    variables = fixture_variables(host, 11020) | hare | {"RABBITMQ_MNESIA_BASE": str(host.folder / "hare")}
    host.start(["rabbitmq-server"], variables)
    assert "hare@" in host.run("rabbitmqctl eval 'node().'", hare)
    assert "hare@" in host.run("rabbitmqctl -n hare eval 'node().'")
    assert "rabbit@" in host.run("rabbitmqctl -n rabbit eval 'node().'", variables)
    host.run("rabbitmqctl stop", hare)
    assert installed.poll() is None


def test_a_starting_node_is_not_mistaken_for_a_named_one(host):
    variables = fixture_variables(host, 11030) | {"RABBITMQ_MNESIA_BASE": str(host.folder / "starting")}
    # The node cannot start while its import waits for a member that never starts.
    (host.folder / "definitions.json").write_text("{}")
    seeds = "127.0.0.1:11031,127.0.0.1:11032"
    options = f"--cluster-listen 127.0.0.1:11031 --seeds {seeds} --load-definitions definitions.json"
    node, _ = host.start(["sh", "-c", f"echo; exec rabbitmq-server {options}"], variables)
    eventually(
        lambda: host.attempt("rabbitmqctl -n rabbitmq-test-11030 ping").returncode == 0, "the node responds"
    )
    assert host.attempt("rabbitmqctl status", variables).returncode != 0
    assert host.attempt("rabbitmqctl -n absent stop").returncode == 69
    assert node.poll() is None
