"""Warren's own commands show the plan of a deletion, and RabbitMQ's routes work without one."""

from typing import Any

from kit.http import http


def test_the_only_administrator_cannot_lock_themselves_out(run: Any, node: Any) -> None:
    users = http(node, "GET", "/users")[1]
    assert [user["name"] for user in users if "administrator" in user["tags"]] == ["guest"]
    for command in ("delete guest", "set guest --tags management"):
        done = run(f"warren users {command} --node 127.0.0.1:{node.http_port} --user guest:guest")
        assert (done.status, "only administrator" in done.err) == (1, True), done
    assert http(node, "GET", "/users")[1] == users


def test_a_vhost_is_added_once_and_its_deletion_names_its_queues(run: Any, node: Any) -> None:
    assert run("warren vhosts add planned").err == ""
    again = run("warren vhosts add planned")
    assert (again.status, "already exists" in again.err) == (0, True), again
    assert run("warren queues declare jobs -p planned").status == 0
    deleted = run("warren vhosts delete planned")
    assert (deleted.status, "deletes 1 queue with 0 messages" in deleted.err) == (0, True), deleted
    assert http(node, "GET", "/vhosts/planned")[0] == 404
