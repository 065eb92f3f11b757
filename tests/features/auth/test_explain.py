"""`warren explain-access`, and RabbitMQ's commands that use the backends."""

import json
import subprocess

import pytest
from kit.http import http

from .http_api_broker import PASSWORD, external_cluster, unique


@pytest.fixture(scope="module")
def site(binary, tmp_path_factory):
    with external_cluster(binary, tmp_path_factory.mktemp("explain")) as made:
        yield made


@pytest.fixture
def run(binary, site, tmp_path):
    """Runs `warren` or `rabbitmqctl` against the node's admin socket."""
    for name in ("warren", "rabbitmqctl"):
        (tmp_path / name).symlink_to(binary)

    def run_command(line, stdin=""):
        program, *arguments = line.split()
        command = [tmp_path / program, *arguments, "--data-dir", site.nodes[0].data_path]
        return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=100, check=False)

    return run_command


@pytest.fixture
def explain(run):
    """The exit status, and the check, backend, outcome and reason of each step."""

    def explain_access(arguments, password=None):
        option = "" if password is None else "--password-file -"
        done = run(f"warren explain-access {arguments} {option}", password or "")
        return done.returncode, [line.split("\t") for line in done.stdout.splitlines()[1:]]

    return explain_access


def test_an_internal_user_is_explained_by_pattern_without_a_password(site, explain):
    node, user = site.nodes[0], unique("u")
    http(node, "PUT", f"/users/{user}", {"password": "p", "tags": ""})
    http(node, "PUT", f"/permissions/%2F/{user}", {"configure": "", "write": "^logs", "read": "^jobs"})
    status, steps = explain(f"{user} --queue jobs.1")
    assert status == 1
    assert [step[1:3] for step in steps[-3:]] == [["internal", "refused"]] * 2 + [["internal", "allowed"]]
    assert steps[-1][::3] == [
        "read access to queue 'jobs.1' in vhost '/'",
        "the read pattern '^jobs' matches",
    ]
    assert explain(f"{user} --queue jobs.1 --permission read")[0] == 0


def test_a_token_is_explained_by_scope(site, explain):
    token = site.provider.token("write:team/logs/eu.*")
    status, steps = explain("--vhost team --exchange logs --routing-key eu.1 --permission write", token)
    assert (status, {step[1] for step in steps}) == (0, {"oauth2"})
    assert "write:team/logs/eu.*" in steps[-1][3]
    status, steps = explain("--vhost team --exchange logs --routing-key us.1 --permission write", token)
    assert (status, [step[2] for step in steps[-2:]]) == (1, ["allowed", "refused"])
    status, steps = explain("", site.provider.token(lifetime_s=-5))
    assert (status, steps[0][1:3]) == (1, ["oauth2", "refused"])
    assert "expired" in steps[0][3]
    assert token not in site.nodes[0].log_path.read_text()


def test_every_backend_of_the_chain_is_listed_and_a_fault_differs_from_a_refusal(site, explain):
    status, steps = explain("dev --vhost team", PASSWORD)
    outcomes = [["oauth2", "refused"], ["internal", "refused"], ["http", "allowed"], ["http", "allowed"]]
    assert (status, [step[1:3] for step in steps]) == (0, outcomes)
    site.service.users["broken"] = lambda *_: 500
    assert explain("broken", PASSWORD)[1][-1][1:3] == ["http", "failed"]


def test_a_loopback_user_is_refused_from_another_address(explain):
    status, steps = explain("guest --address 192.0.2.1", "guest")
    assert (status, steps[-1][2:]) == (1, ["refused", "user 'guest' can only connect via localhost"])


def test_json_output_names_the_user_and_tags(site, run):
    done = run("warren explain-access --ask-password -o json", site.provider.token("tag:monitoring"))
    explanation = json.loads(done.stdout)
    assert (explanation["allowed"], explanation["user"], explanation["tags"]) == (
        True,
        "alice",
        ["monitoring"],
    )


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        ({}, "user or password"),
        ({"user": "u", "queue": "q"}, "require vhost"),
        ({"user": "u", "vhost": "/", "queue": "q", "routing_key": "k"}, "requires exchange"),
        ({"user": "u", "vhost": "/", "queue": "q", "permission": "all"}, "permission must be"),
        ({"user": "u", "address": "localhost"}, "IP address"),
    ],
)
def test_invalid_requests_are_refused(site, body, reason):
    status, error = http(site.nodes[0], "POST", "/warren/explain-access", body)
    assert status == 400
    assert reason in error["reason"]


def test_authenticate_user_uses_the_chain_and_the_cache_can_be_cleared(site, run):
    user = site.service.add_user(unique("dev"), PASSWORD)
    assert run(f"rabbitmqctl authenticate_user {user} wrong").returncode == 65
    assert run(f"rabbitmqctl authenticate_user {user} {PASSWORD}").returncode == 0
    del site.service.users[user]
    assert run(f"rabbitmqctl authenticate_user {user} {PASSWORD}").returncode == 0
    assert run("rabbitmqctl clear_auth_backend_cache").returncode == 0
    assert run(f"rabbitmqctl authenticate_user {user} {PASSWORD}").returncode == 65
