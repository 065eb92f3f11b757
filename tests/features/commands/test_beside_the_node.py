"""The socket in a node's data directory: who may use it, how it is found, and health checks through it."""

import contextlib
import json
import os
import re
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from kit import cluster as clusters
from kit.wait import eventually

CHECKS = [
    "rabbitmq-diagnostics -q ping",
    "rabbitmqctl status",
    "rabbitmqctl await_startup",
    "rabbitmq-diagnostics check_running",
    "rabbitmq-diagnostics check_port_connectivity",
    "rabbitmq-diagnostics check_local_alarms",
    "rabbitmq-diagnostics -q check_running && rabbitmq-diagnostics -q check_local_alarms",
]


@pytest.fixture
def own(binary, tmp_path):
    with clusters.Cluster(binary, tmp_path, size=1) as made:
        yield made.nodes[0]


def test_health_checks_need_no_password_and_tell_a_node_that_has_gone(shell, own):
    # What the container's definition says is no matter: a node that was given a directory is found.
    assert shell("warren users set guest --password-file -", own, stdin="another").status == 0
    for line in CHECKS:
        for part in line.split(" && "):
            done = shell(part, own)
            assert done.status == 0, (part, done)
    path = own.data_path / "admin.sock"
    assert path.stat().st_mode & 0o777 == 0o600
    assert own.stop() == 0
    assert not path.exists()
    for line in ["rabbitmq-diagnostics -q ping", "rabbitmq-diagnostics check_running", "rabbitmqctl status"]:
        done = shell(line, own)
        assert done.status == 69 and "unable to perform an operation on node" in done.err, (line, done)


def test_a_node_that_was_killed_listens_again_and_can_be_stopped_by_command(shell, own):
    own.kill()
    assert (own.data_path / "admin.sock").exists()
    assert shell("rabbitmq-diagnostics -q ping", own).status == 69
    own.start()
    assert shell("rabbitmqctl await_startup", own).status == 0
    done = shell("rabbitmqctl stop -t 60", own)
    assert done.status == 0, done
    assert own.process.wait(timeout=60) == 0


@pytest.mark.extended
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a network of its own")
def test_nodes_are_found_by_themselves_and_strangers_hear_nothing(binary, tmp_path):
    script = Path(__file__).with_name("alone.py")
    command = ["unshare", "--net", sys.executable, str(script), str(tmp_path), str(binary)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=100)
    assert done.returncode == 0, done.stderr
    ended = json.loads(done.stdout)
    for what, status, words in [
        ("a stranger's socket", 69, "unable to perform an operation"),
        ("heard", 0, "GET /api/whoami "),
        ("one node", 0, "Will ping a."),
        ("a directory without a node", 0, "Will ping a."),
        ("two nodes", 64, "several nodes are running on this host; select one with --node: a, b"),
        ("one of two", 0, "Will ping b."),
    ]:
        assert ended[what][0] == status and words in ended[what][1], (what, ended[what])
    assert "s3cret" not in ended["heard"][1] and "authorization" not in ended["heard"][1]


def test_another_node_does_not_answer_for_the_one_that_is_named(shell, node):
    strange = shell(f"rabbitmqctl -n rabbit@elsewhere status --data-dir {node.data_path}")
    assert strange.status == 69 and "the reachable node is n1" in strange.err


def test_warrens_own_commands_use_it_unless_a_node_or_a_user_is_named(shell, own):
    assert shell("warren users set guest --password-file -", own, stdin="another").status == 0
    assert shell("warren users list", own).out == "name\ttags\nguest\tadministrator\n"
    url = f"http://127.0.0.1:{own.http_port}"
    assert shell(f"warren users list --node {url}", own).status == 6
    assert shell(f"warren users list --node {url} --user guest:another", own).status == 0
    assert shell("warren users list", own, variables={"WARREN_NODE": url}).status == 6
    as_scripts = {"WARREN_NODE": url, "WARREN_USER": "guest:another"}
    assert shell("rabbitmqctl -q list_users", variables=as_scripts).status == 0


def test_publish_and_consume_need_no_password_and_keep_a_named_users_limits(shell, own):
    assert shell("warren users delete guest", own).status == 0
    assert shell("warren users add ann", own, stdin="secret").status == 0
    for line in ["vhosts add a/b", "queues declare q -p a/b", "permissions set ann -p a/b --read q"]:
        assert shell(f"warren {line}", own).status == 0
    assert shell("warren publish q -p a/b -b hello", own).status == 0
    assert shell("warren publish q -p a/b -b denied --user ann:secret", own).status == 6
    assert shell("warren consume q -p a/b -n 1 --user ann:wrong", own).status == 6
    assert shell("warren consume q -p a/b -n 1 --user ann:secret", own).out == "hello"
    assert "Not management user" in shell("warren users list --user ann:secret -o json", own).err
    logins = re.findall(r'logged in .*user="(\w+)".*admin socket', own.log_tail(1000))
    assert logins == ["none", "ann", "ann"]

    assert shell("rabbitmqctl stop_app", own).status == 0
    assert "the node refuses clients" in shell("warren publish q -p a/b -b late", own).err


def test_a_tcp_client_cannot_ask_for_amqp_without_a_password(own):
    with socket.create_connection(("127.0.0.1", own.http_port)) as client:
        client.sendall(b"GET /amqp/%2F HTTP/1.1\r\nhost: x\r\nconnection: upgrade\r\nupgrade: amqp\r\n\r\n")
        assert client.recv(12) == b"HTTP/1.1 404"


def test_a_check_waits_for_a_node_that_is_not_running_yet(binary, own):
    assert own.stop() == 0
    command = [binary, "check", "ready", "--data-dir", own.data_path, "--wait"]
    assert subprocess.run([*command, "1"], capture_output=True, check=False).returncode == 7
    with subprocess.Popen([*command, "100"]) as waiting:
        own.start()
    assert waiting.returncode == 0


@pytest.mark.extended
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can become another user")
def test_the_kernel_says_who_is_an_operator_whatever_the_files_mode(node, tmp_path):
    path = node.data_path / "admin.sock"

    def ask_as(user):
        """The answer to a request of a process of that user, which already has the socket's directory."""
        reader, writer = os.pipe()
        directory = os.open(node.data_path, os.O_PATH)
        child = os.fork()
        if child == 0:
            answer = b"nothing"
            try:
                os.setgroups([])
                os.setresgid(user, user, user)
                os.setresuid(user, user, user)
                client = socket.socket(socket.AF_UNIX)
                client.connect(f"/proc/self/fd/{directory}/admin.sock")
                # Who is refused may be told so before he has said anything.
                with contextlib.suppress(BrokenPipeError):
                    client.sendall(b"GET /api/users HTTP/1.0\r\n\r\n")
                answer = client.recv(12)
            except OSError as error:
                answer = type(error).__name__.encode()
            finally:
                os.write(writer, answer)
                os._exit(0)
        os.waitpid(child, 0)
        os.close(writer)
        os.close(directory)
        with os.fdopen(reader, "rb") as told:
            return told.read()

    mode = path.stat().st_mode
    assert ask_as(0) == b"HTTP/1.0 200"
    assert ask_as(65534) == b"PermissionError"
    try:
        path.chmod(0o666)
        node.data_path.chmod(0o711)
        assert ask_as(65534) == b"HTTP/1.1 403"
    finally:
        path.chmod(mode)
        node.data_path.chmod(0o700)


def test_the_socket_works_in_a_directory_too_deep_for_a_socket_address(binary, tmp_path, shell):
    with clusters.Cluster(binary, tmp_path / ("d" * 110), size=1) as made:
        assert shell("rabbitmqctl list_users", made.nodes[0]).status == 0


def test_a_node_starts_without_its_socket(shell, own):
    assert own.stop() == 0
    (own.data_path / "admin.sock").touch()
    own.start()
    eventually(lambda: "failed to create the admin socket" in own.log_path.read_text(), "the node warns")
    assert shell(f"warren check ready --wait 60 --node http://127.0.0.1:{own.http_port}").status == 0


def test_a_node_without_a_file_lists_the_plugins_that_were_enabled(shell, own):
    def listed():
        return set(shell("rabbitmq-plugins list -E -m", own).out.split())

    before, names = listed(), {"rabbitmq_shovel", "rabbitmq_federation_management"}
    assert before.isdisjoint(names)
    assert shell(f"rabbitmq-plugins enable {' '.join(names)}", own).status == 0
    assert listed() == before | names
    assert shell("rabbitmq-plugins disable --offline rabbitmq_shovel", own).status == 0
    assert listed() == before | {"rabbitmq_federation_management"}


def test_a_node_that_still_starts_answers_and_is_not_said_to_run(shell, binary, tmp_path):
    made = clusters.Cluster(binary, tmp_path)
    first = made.nodes[0]
    try:
        first.start()
        eventually((first.data_path / "admin.sock").exists, "it listens for commands")
        eventually(lambda: shell("rabbitmq-diagnostics -q ping", first).status == 0, "its process answers")
        for line, status, words in [
            ("rabbitmq-diagnostics check_running", 69, "has not fully booted yet"),
            ("rabbitmqctl await_startup -t 1", 75, "is still not ready after 1 s"),
            ("rabbitmq-diagnostics -q is_booting", 0, "is booting"),
        ]:
            done = shell(line, first)
            assert done.status == status and words in done.out + done.err, (line, done)
    finally:
        made.destroy()
