"""`warren dev` gives a command its own broker, and cleans up however it ends."""

import json
import os
import pty
import re
import signal
import subprocess
import sys
import urllib.request
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from kit import amqp, listings
from kit.container import has_namespaces
from kit.wait import eventually

# Reports the signals that it has received, after a cleanup that needs the broker.
CAREFUL = """
import signal, subprocess, sys
stops = {signal.SIGINT, signal.SIGTERM}
signal.pthread_sigmask(signal.SIG_BLOCK, stops)
print("name?", flush=True)
print("hello", input(), flush=True)
received = [signal.sigwait(stops)]
subprocess.run(["warren", "queues", "declare", "cleanup"], check=True, capture_output=True)
print("received", *map(int, received + list(signal.sigpending())))
sys.exit(7)
"""


@pytest.fixture
def dev(binary, sandbox):
    def start(*arguments, variables=None, **options):
        pipes = dict(stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        environment = sandbox.environment | (variables or {})
        # The tests must not depend on whether pytest has a terminal.
        options.setdefault("start_new_session", True)
        return subprocess.Popen([binary, "dev", *arguments], env=environment, text=True, **pipes | options)

    return start


def finish(process, stdin=None):
    out, err = process.communicate(stdin, timeout=100)
    return process.returncode, out, err


def connect(url):
    client = amqp.Client(urlsplit(url).hostname, urlsplit(url).port).login()
    client.confirm_channel(1)
    return client


def test_the_guide(binary, sandbox, tmp_path):
    (tmp_path / "warren").symlink_to(binary.resolve())
    environment = sandbox.environment | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    commands = listings.commands("start/testing.md")
    assert commands
    for command, expected in commands:
        done = subprocess.run(
            command,
            shell=True,
            env=environment,
            capture_output=True,
            text=True,
            check=False,
            start_new_session=True,
        )
        assert (done.returncode, listings.shape(done.stdout), done.stderr) == (
            0,
            listings.shape(expected),
            "",
        )


@pytest.mark.parametrize(
    ("command", "status", "error"),
    [
        (["sh", "-c", "exit 42"], 42, ""),
        (["sh", "-c", "kill -USR1 $$"], 128 + signal.SIGUSR1, ""),
        (["no-such-program"], 127, "error: failed to run no-such-program"),
        (["/etc/passwd"], 126, "error: failed to run /etc/passwd"),
    ],
)
def test_the_exit_status_is_the_commands(dev, command, status, error):
    code, out, err = finish(dev("--", *command))
    assert (code, out, err.rpartition(": ")[0]) == (status, "", error), err


def test_without_a_command_it_prints_the_urls_and_runs_until_a_signal(dev):
    (shown,) = (text for _, text in listings.blocks("start/testing.md") if text.startswith("$ warren dev\n"))
    expected = shown.splitlines(keepends=True)[1:]
    process = dev()
    printed = [process.stdout.readline() for _ in expected]
    log = Path(printed[-2].split()[1])
    assert "ready to serve clients" in log.read_text()
    del printed[-2], expected[-2]
    assert listings.shape("".join(printed)) == listings.shape("".join(expected))
    process.send_signal(signal.SIGINT)
    assert finish(process) == (0, "", "")


@pytest.mark.limit(300)
def test_twenty_run_at_once_and_share_nothing(dev):
    processes = [dev("--json") for _ in range(20)]
    lines = [process.stdout.readline() for process in processes]
    ports = [set(re.findall(r"127\.0\.0\.1:(\d+)", line)) for line in lines]
    assert len(set().union(*ports)) == 20 * 6
    for line in lines:
        client = connect(json.loads(line)["amqp_url"])
        assert client.declare(1, "orders", durable=True).message_count == 0
        client.publish_confirmed(1, "", "orders", b"order")
        client.close()
    for process in processes:
        process.terminate()
    assert [finish(process) for process in processes] == [(0, "", "")] * 20


def test_a_cluster_keeps_its_messages_when_the_test_kills_a_node(dev):
    process = dev("--nodes", "3", "--json", "--", "cat")
    first, _, third = json.loads(process.stdout.readline())["nodes"]
    client = connect(first["amqp_url"])
    client.declare(1, "orders", durable=True)
    client.publish_confirmed(1, "", "orders", b"order")
    with urllib.request.urlopen(third["metrics_url"]) as response:
        assert "\nwarren_nodes 3\n" in response.read().decode()
    os.kill(first["pid"], signal.SIGKILL)
    assert process.stderr.readline().startswith("warning: dev1@localhost exited")
    assert connect(third["amqp_url"]).get(1, "orders").body == b"order"
    assert finish(process, "stdin") == (0, "stdin", "")


def test_the_hosts_configuration_has_no_effect(dev, tmp_path):
    (tmp_path / "warren.toml").write_text('default_vhost = "host"\n')
    (tmp_path / "rabbitmq.conf").write_text("default_user = host\ndefault_pass = host\n")
    variables = {
        "WARREN_CONFIG": str(tmp_path / "warren.toml"),
        "WARREN_DATA_DIR": str(tmp_path / "data"),
        "WARREN_STANDBY": "true",
        "WARREN_NODE": "ftp://invalid",
        "WARREN_USER": "host:host",
        "WARREN_CA": str(tmp_path / "missing.pem"),
        "RABBITMQ_CONFIG_FILE": str(tmp_path / "rabbitmq.conf"),
        "RABBITMQ_DEFAULT_VHOST": "host",
        "RABBITMQ_PID_FILE": str(tmp_path / "pid"),
    }
    script = "warren rabbitmqctl -s list_vhosts && warren check serving && warren dev -- ls"
    assert finish(dev("--", "sh", "-c", script, variables=variables, cwd=tmp_path)) == (
        0,
        "/\nok\nrabbitmq.conf\ntmp\nwarren.toml\n",
        "",
    )


def test_sigterm_reaches_the_command_while_the_broker_still_runs(dev):
    process = dev("--", sys.executable, "-c", CAREFUL)
    process.stdin.write("pipe\n")
    process.stdin.flush()
    assert [process.stdout.readline() for _ in range(2)] == ["name?\n", "hello pipe\n"]
    process.terminate()
    assert finish(process) == (7, "received 15\n", "")


def test_the_command_can_read_the_terminal_and_gets_ctrl_c_once(dev):
    keyboard, terminal = pty.openpty()
    # A session leader acquires the first terminal that it opens.
    name = os.ttyname(terminal)
    options = dict(stdin=terminal, start_new_session=True, preexec_fn=lambda: os.open(name, os.O_RDWR))
    process = dev("--", sys.executable, "-c", CAREFUL, **options)
    os.write(keyboard, b"terminal\n")
    assert [process.stdout.readline() for _ in range(2)] == ["name?\n", "hello terminal\n"]
    os.write(keyboard, b"\x03")
    assert finish(process) == (7, "received 2\n", "")
    os.close(terminal)
    os.close(keyboard)


def test_a_stopped_process_of_the_caller_is_left_alone(binary, sandbox):
    script = """
        sleep 600 & kill -STOP $!
        until grep -q stopped /proc/$!/status; do sleep 0.01; done
        "$0" dev -- true
        grep -c stopped /proc/$!/status; kill -KILL $!
    """
    options = dict(env=sandbox.environment, capture_output=True, text=True, start_new_session=True)
    done = subprocess.run(["sh", "-c", script, binary], timeout=100, check=False, **options)
    assert (done.returncode, done.stdout) == (0, "1\n")


def test_sigint_without_a_terminal_ends_a_script_and_its_child(dev):
    process = dev("--", "bash", "-c", "sh -c 'echo started; exec sleep 600'; echo continued")
    assert process.stdout.readline() == "started\n"
    os.killpg(process.pid, signal.SIGINT)
    assert finish(process) == (128 + signal.SIGINT, "", "")


@pytest.mark.skipif(not has_namespaces(), reason="mounting a small file system needs root")
def test_a_small_file_system_serves_one_node_and_refuses_three(binary, sandbox):
    script = """
        mount -t tmpfs -o size=64m tmpfs "$TMPDIR"
        "$0" dev -- sh -c '"$0" queues declare q && "$0" publish q -b hello && "$0" consume q -n 1' "$0"
        "$0" dev --nodes 3 -- true
    """
    command = ["unshare", "--mount", "sh", "-ec", script, binary]
    done = subprocess.run(command, env=sandbox.environment, capture_output=True, timeout=100, check=False)
    assert done.stdout.endswith(b"hello") and b"set TMPDIR" in done.stderr, done


@pytest.mark.skipif(not has_namespaces(), reason="a network of its own needs root")
def test_other_commands_do_not_discover_the_broker(binary, sandbox):
    script = 'ip link set lo up; "$0" dev -- env -u WARREN_NODE -u WARREN_USER "$0" check ready'
    command = ["unshare", "--net", "sh", "-ec", script, binary]
    done = subprocess.run(command, env=sandbox.environment, capture_output=True, timeout=100, check=False)
    assert done.returncode == 7, done


def test_what_the_command_leaves_running_is_stopped(dev):
    script = "trap '' TERM; sleep 600 & setsid sh -c 'sleep 600; :' &"
    assert finish(dev("--", "sh", "-c", script)) == (0, "", "")


@pytest.mark.parametrize("kill", [os.kill, os.killpg])
def test_sigkill_leaves_nothing_behind(dev, sandbox, kill):
    script = "setsid sleep 600 & echo started; sleep 600"
    process = dev("--", "sh", "-c", script, start_new_session=True)
    assert process.stdout.readline() == "started\n" and sandbox.leftovers()
    kill(process.pid, signal.SIGKILL)
    assert finish(process)[0] == -signal.SIGKILL
    eventually(lambda: not sandbox.leftovers(), "the cleanup has finished")


def test_the_nodes_do_not_outlive_their_supervisor(dev, sandbox):
    process = dev("--json")
    (node,) = json.loads(process.stdout.readline())["nodes"]
    (supervisor,) = set(sandbox.processes()) - {process.pid, node["pid"]}
    os.kill(supervisor, signal.SIGKILL)
    assert finish(process)[0] == 128 + signal.SIGKILL
    eventually(lambda: not sandbox.leftovers(), "the node has exited")


def test_a_failed_start_is_reported_and_the_command_does_not_run(dev, sandbox):
    code, out, err = finish(dev("--", "echo", "ran", variables={"TMPDIR": str(sandbox.tmp / "missing")}))
    assert (code, out, "check TMPDIR" in err) == (1, "", True), err
