"""`warren users set --keep-old`, and what `warren users list` shows about the old password."""

import json

import pytest
from kit import amqp
from kit.cluster import Cluster
from kit.http import http
from kit.wait import eventually


@pytest.fixture(scope="module")
def nodes(binary, tmp_path_factory):
    cluster = Cluster(binary, tmp_path_factory.mktemp("rotation"))
    for node in cluster.nodes:
        node.options += ["--shards", "1"]
    with cluster:

        def is_current():
            upgrade = http(cluster.nodes[0], "GET", "/warren/upgrade")[1]
            return upgrade["enabled_format"] == upgrade["supported_format"]

        eventually(is_current, "every node has announced its format")
        yield cluster.nodes


@pytest.fixture
def users(shell, nodes):
    def run(line, password="", status=0):
        done = shell(f"warren users {line}", nodes[0], stdin=password)
        assert done.status == status, done
        return done.err if status else done.out

    run("add app --tags management", "first")
    assert (
        http(nodes[0], "PUT", "/permissions/%2F/app", dict.fromkeys(("configure", "write", "read"), ""))[0]
        == 201
    )
    yield run
    run("delete app")


def logs_in(node, password):
    return http(node, "GET", "/whoami", user=f"app:{password}")[0] == 200


def old_password(users):
    return next(user for user in json.loads(users("list --output json")) if user["name"] == "app").get(
        "old_password"
    )


def test_the_old_password_works_and_its_use_shows_on_another_node(users, nodes):
    eventually(lambda: http(nodes[1], "GET", "/permissions/%2F/app")[0] == 200, "the user is replicated")
    before = amqp.Client(*nodes[1].address).login("app", "first")
    users("set app --password-file - --keep-old 1h", "second")
    assert "last_login" not in old_password(users)
    current = amqp.Client(*nodes[2].address).login("app", "second")
    assert old_password(users)["connections"] == 1
    after = amqp.Client(*nodes[2].address).login("app", "first")
    used = old_password(users)
    assert (used["connections"], used["last_login"] > 0, used["missing_nodes"]) == (2, True, [])
    assert "connections with it" in users("list")
    before.close()
    after.close()
    eventually(lambda: old_password(users)["connections"] == 0, "no connection uses it")
    current.close()
    nodes[2].kill()
    assert old_password(users)["missing_nodes"] == [nodes[2].name]
    assert old_password(users)["last_login"] > 0
    nodes[2].start()
    nodes[2].wait_ready()


def test_only_its_time_or_a_plain_change_ends_the_old_password(users, nodes):
    for _ in range(2):
        users("set app --password-file - --keep-old 1h", "second")
    users("set app --tags monitoring")
    assert logs_in(nodes[0], "first") and logs_in(nodes[0], "second")
    users("set app --password-file -", "third")
    assert [logs_in(nodes[0], one) for one in ("third", "second", "first")] == [True, False, False]
    users("set app --password-file - --keep-old 1s", "fourth")
    eventually(lambda: old_password(users) is None, "the old password expires")
    assert logs_in(nodes[0], "fourth") and not logs_in(nodes[0], "third")
    assert "already has this password" in users("set app --password-file - --keep-old 1h", "fourth", status=1)
    assert users("list").split()[:3] == ["name", "tags", "app"]


def test_an_export_has_only_the_new_password(users, nodes):
    old_hash = http(nodes[0], "GET", "/users/app")[1]["password_hash"]
    users("set app --password-file - --keep-old 1h", "second")
    exported = http(nodes[0], "GET", "/definitions")[1]
    assert old_hash not in json.dumps(exported)
    [user] = [user for user in exported["users"] if user["name"] == "app"]
    assert http(nodes[0], "POST", "/definitions", {"users": [user]})[0] < 300
    assert logs_in(nodes[0], "first")
    users("delete app")
    assert http(nodes[0], "POST", "/definitions", {"users": [user]})[0] < 300
    assert logs_in(nodes[0], "second") and not logs_in(nodes[0], "first")
