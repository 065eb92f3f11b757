"""LDAP logins and queries against slapd. The tests share one node, whose chain is `ldap`, then `internal`."""

import time

import pytest
from kit import amqp, amqp10, ldap
from kit.amqp10_codec import message
from kit.http import http
from kit.ldap import GROUPS, PEOPLE, log_in, not_on_rabbitmq, password
from kit.wait import eventually

CONF = """
auth_backends.1 = ldap
auth_backends.2 = internal
auth_ldap.servers.1 = 127.0.0.1
auth_ldap.timeout = 60000
auth_ldap.user_dn_pattern = uid=${username},PEOPLE
auth_ldap.group_lookup_base = GROUPS
auth_ldap.queries.vhost_access = '''
{for, [{vhost, <<"/">>, {constant, true}},
       {vhost, <<"sales">>, {in_group, "cn=vhost-${vhost},GROUPS"}},
       {vhost, <<"company">>, {in_group_nested, "CN=Company,GROUPS"}},
       {vhost, <<"board">>, {in_group_nested, "cn=board,GROUPS", "member", single_level}},
       {vhost, <<"staff">>, {'not', {in_group, "cn=admins,GROUPS"}}},
       {vhost, <<"typo">>, {'not', {in_group, "cn=missing,GROUPS"}}}]}
'''
auth_ldap.queries.resource_access = '''
{for, [{name, <<"amq.match">>, {exists, "cn=board,GROUPS"}},
       {resource, exchange, {for, [{permission, configure, {constant, false}},
                                   {permission, write, {constant, true}},
                                   {permission, read, {constant, true}}]}},
       {resource, queue, {'or', [{exists, "cn=${name},GROUPS"},
                                 {match, {string, "${name}"}, {string, "^${username}-"}},
                                 {match, {string, "${name}"}, {attribute, "${user_dn}", "description"}},
                                 {'and', [{in_group, "cn=admins,GROUPS"},
                                          {equals, "${name}", {attribute, "${user_dn}", "mail"}}]}]}}]}
'''
auth_ldap.queries.topic_access = {match, {string, "${routing_key}"}, {string, "^${username}[.]"}}
auth_ldap.queries.tags = '''
[{administrator, {in_group, "cn=admins,GROUPS"}},
 {policymaker, {in_group, "cn=missing,GROUPS"}},
 {monitoring, {in_group, "cn=monitors,GROUPS", "uniqueMember"}}]
'''
""".replace("PEOPLE", PEOPLE).replace("GROUPS", GROUPS)
BIND_RESPONSE, SEARCH_DONE = 0x61, 0x65
FAILURE_IN_NOT = not_on_rabbitmq("RabbitMQ drops the connection without a reply code")


@pytest.fixture(scope="module")
def shared_proxy(tmp_path_factory):
    with ldap.Slapd(tmp_path_factory.mktemp("slapd")) as slapd, ldap.Proxy(slapd) as proxy:
        yield proxy


@pytest.fixture
def proxy(shared_proxy):
    shared_proxy.requests.clear()
    shared_proxy.injected.clear()
    yield shared_proxy
    shared_proxy.faults.clear()


@pytest.fixture(scope="module")
def node(binary, shared_proxy, tmp_path_factory):
    conf = f"{CONF}auth_ldap.port = {shared_proxy.port}\n"
    with ldap.broker(binary, tmp_path_factory.mktemp("ldap"), conf) as node:
        for vhost in ("sales", "company", "board", "staff", "typo", "unlisted"):
            ldap.put(node, f"/vhosts/{vhost}")
        yield node


def may_declare(node, user, queue):
    client = amqp.Client(*node.address).login(user, password(user))
    client.send(client.channel(1), "queue.declare", queue=queue, exclusive=True)
    reply = client.recv()
    client.abort()
    assert reply.name == "queue.declare-ok" or reply.reply_code == 403, reply
    return reply.name == "queue.declare-ok"


def explain(node, user, *arguments):
    path = node.directory / "password"
    path.write_text(password(user))
    return node.ask("explain-access", user, "--password-file", str(path), *arguments)


def test_only_the_right_password_logs_in(node):
    """Statement 26."""
    assert log_in(node, "alice") == 200
    assert log_in(node, "alice", password("bob")) == 403
    assert log_in(node, "mallory") == 403


def test_an_empty_password_never_reaches_the_server(node, proxy):
    """Statement 26."""
    assert log_in(node, "alice", "") == 403
    assert http(node, "GET", "/whoami", user="alice:")[0] == 401
    assert not proxy.saw("alice")
    assert log_in(node, "alice", "x") == 403
    assert proxy.saw("alice")


def test_a_user_name_cannot_leave_the_dn_pattern(node):
    """Statement 27. The entry uid=a,ou=x exists below the pattern's parent."""
    assert log_in(node, "a,ou=x", password("a")) == 403


def test_a_user_name_may_contain_the_special_characters_of_dns_and_filters(node):
    assert log_in(node, "Doe, Jo (ops)*", vhost="sales") == 200


def test_a_backslash_in_a_user_name_is_not_an_escape(node):
    assert log_in(node, "al\\69ce", password("alice")) == 403


@not_on_rabbitmq("RabbitMQ does not check for whitespace")
def test_a_user_name_with_outer_whitespace_never_reaches_the_server(node, proxy):
    assert [log_in(node, name, password("bob")) for name in ("bob ", " bob", "bob\t", "bob\xa0")] == [403] * 4
    assert not proxy.saw("bob")


@not_on_rabbitmq("RabbitMQ does not distinguish denials from faults")
@pytest.mark.parametrize(("code", "is_fault"), [(49, False), (80, True)], ids=["invalidCredentials", "other"])
def test_a_refused_bind_as_the_user_denies_a_check(node, proxy, code, is_fault):
    client = amqp.Client(*node.address).login("bob", password("bob"))
    proxy.faults[b"uid=bob"] = ldap.result(BIND_RESPONSE, code)
    client.send(client.channel(1), "queue.declare", queue="bob-1", exclusive=True)
    closed = client.expect("channel.close", 1, reply_code=403)
    client.abort()
    assert proxy.injected
    assert ("returned an error" in closed.reply_text) == is_fault, closed


@not_on_rabbitmq("RabbitMQ binds for every check")
def test_a_changed_password_fails_one_bind_and_running_publishers_follow_the_query(node, proxy):
    secret = password("carol")
    session = amqp10.Connection(node.address).login("carol", secret).session()
    sender = session.sender("/exchanges/amq.match")
    clients = [amqp.Client(*node.address).login("carol", secret) for _ in range(4)]
    proxy.faults[secret.encode()] = ldap.result(BIND_RESPONSE, 49)
    proxy.requests.clear()
    eventually(lambda: sender.publish(message(b"")) and proxy.saw("cn=board"), "the grant is confirmed")
    assert not proxy.injected
    for client in clients:
        client.send(client.channel(1), "queue.declare", queue="carol-1", exclusive=True)
    for client in clients:
        client.expect("channel.close", 1, reply_code=403)
        client.abort()
    assert len(proxy.injected) == 1
    proxy.faults[b"cn=board"] = ldap.result(SEARCH_DONE, 0)
    eventually(lambda: (sender.send(message(b"")), session.ended(0.5))[1], "the publisher is revoked")
    assert b"cn=board" in proxy.injected
    proxy.faults.clear()
    assert may_declare(node, "carol", "carol-1")


@not_on_rabbitmq("RabbitMQ binds for every check")
def test_an_idle_publisher_survives_a_password_change_but_not_the_accounts_deletion(node, proxy):
    secret = password("erin")
    client = amqp.Client(*node.address).login("erin", secret)
    client.publish_confirmed(client.confirm_channel(1), "amq.match", "", b"")
    proxy.faults[secret.encode()] = ldap.result(BIND_RESPONSE, 49)
    time.sleep(5.5)  # An unused grant lapses after 5 s.
    client.publish_confirmed(1, "amq.match", "", b"")
    assert proxy.injected == [secret.encode()]
    proxy.faults[b"uid=erin"] = ldap.result(SEARCH_DONE, 32)
    eventually(lambda: client.publish(1, "amq.match", "") or client.recv().name == "channel.close", "refused")
    client.abort()
    assert b"uid=erin" in proxy.injected
    assert proxy.injected.count(secret.encode()) == 1


def test_a_group_opens_a_vhost(node):
    """Statement 28."""
    assert log_in(node, "alice", vhost="sales") == 200
    assert log_in(node, "bob", vhost="sales") == 530


def test_nested_groups_are_followed_through_a_cycle(node):
    assert log_in(node, "carol", vhost="company") == 200
    assert log_in(node, "bob", vhost="company") == 530
    assert log_in(node, "alice", vhost="board") == 200
    assert log_in(node, "carol", vhost="board") == 530


def test_not_inverts_a_membership(node):
    assert log_in(node, "bob", vhost="staff") == 200
    assert log_in(node, "alice", vhost="staff") == 530


@pytest.mark.parametrize("vhost", [pytest.param("typo", marks=FAILURE_IN_NOT), "unlisted"])
def test_a_missing_group_or_branch_grants_nothing(node, vhost):
    assert log_in(node, "bob", vhost=vhost) in (530, 541)


@FAILURE_IN_NOT
@pytest.mark.parametrize("code", [3, 50, 51], ids=["time limit", "insufficient access", "busy"])
def test_not_does_not_turn_a_server_error_into_a_grant(node, proxy, code):
    client = amqp.Client(*node.address)
    client.start()
    client.start_ok("bob", password("bob"))
    tune = client.expect("connection.tune")
    proxy.faults[b"cn=admins"] = ldap.result(SEARCH_DONE, code)
    client.send(0, "connection.tune-ok", channel_max=tune.channel_max, frame_max=tune.frame_max)
    client.send(0, "connection.open", virtual_host="staff")
    assert client.expect("connection.close").reply_code == 530
    assert proxy.injected
    client.abort()


@pytest.mark.parametrize(
    ("user", "queue", "allowed"),
    [
        ("bob", "bob-1", True),
        ("bob", "alice-1", False),
        ("bob", "audit-1", True),
        ("carol", "audit-2", False),
        ("carol", "team", True),
        ("alice", "alice@example.com", True),
        ("bob", "bob@example.com", False),
        ("b.b", "b.b-1", True),
        pytest.param(
            "b.b", "bob-2", False, marks=not_on_rabbitmq("RabbitMQ does not escape values in patterns")
        ),
    ],
)
def test_the_resource_query_decides_who_declares_a_queue(node, user, queue, allowed):
    assert may_declare(node, user, queue) == allowed


def test_the_topic_query_sees_the_routing_key(node):
    client = amqp.Client(*node.address).login("bob", password("bob"))
    client.publish_confirmed(client.confirm_channel(1), "amq.topic", "bob.news", b"")
    client.publish(1, "amq.topic", "alice.news")
    text = "write access to topic 'alice.news' in exchange 'amq.topic' in vhost '/' refused for user 'bob'"
    client.expect_channel_close(1, 403, f"ACCESS_REFUSED - {text}", "basic.publish")
    client.close()


def test_the_tag_queries_open_the_http_api(node):
    for user, tags in (("alice", ["administrator"]), ("bob", ["monitoring"])):
        status, identity = http(node, "GET", "/whoami", user=f"{user}:{password(user)}")
        assert (status, identity["name"], identity["tags"]) == (200, user, tags)
    assert http(node, "GET", "/users", user=f"alice:{password('alice')}")[0] == 200
    assert http(node, "GET", "/users", user=f"bob:{password('bob')}")[0] == 401
    assert http(node, "GET", "/whoami", user=f"carol:{password('carol')}")[0] == 401


@not_on_rabbitmq("uses Warren's command")
def test_an_explanation_names_the_query_that_decided(node):
    rule = f'auth_ldap.queries.vhost_access: {{in_group, "cn=vhost-${{vhost}},{GROUPS}"}}'
    for user, expected, text in (("alice", 0, rule), ("bob", 1, f"{rule} is false")):
        status, output = explain(node, user, "--vhost", "sales")
        assert status == expected, output
        assert text in output


def test_connections_are_reused_and_replaced(node, proxy):
    assert log_in(node, "alice") == 200
    proxy.disconnect()
    before = len(proxy.connections)
    for user in ("alice", "bob", "carol"):
        assert log_in(node, user) == 200
    assert ldap.RABBITMQ or len(proxy.connections) == before + 1


@not_on_rabbitmq("reads the node's log")
@pytest.mark.parametrize(
    ("respond", "reason"),
    [
        (lambda _: b"\x30\x00", "invalid LDAP response"),
        (lambda _: b"HTTP/1.1 400 Bad Request\r\n\r\n", "invalid LDAP response"),
        (lambda _: b"\x30\x84\xff\xff\xff\xff", "the response exceeds"),
        (ldap.result(SEARCH_DONE, 0), "invalid LDAP response"),
        (ldap.result(BIND_RESPONSE, 49, "ungültig".encode("latin-1")), "(invalidCredentials): ung"),
    ],
    ids=["empty", "not LDAP", "huge", "wrong operation", "not UTF-8"],
)
def test_a_malformed_response_refuses_the_login_without_a_panic(node, proxy, respond, reason):
    proxy.faults[b"uid=dave"] = respond
    assert log_in(node, "dave") == 403
    assert reason in explain(node, "dave")[1]
    assert b"panicked" not in node.log_path.read_bytes()
    assert log_in(node, "alice") == 200


@not_on_rabbitmq("reads the node's log")
def test_the_debug_log_contains_no_password(node):
    assert log_in(node, "erin") == 200
    assert log_in(node, "erin", "password-of-a-typo") == 403
    assert http(node, "GET", "/whoami", user=f"alice:{password('alice')}")[0] == 200
    refusal = f'name="uid=erin,{PEOPLE}" code=49'
    eventually(lambda: refusal in node.log_path.read_text(), "the bind is logged")
    log = node.log_path.read_text()
    assert "password-of-" not in log
    assert str(list(b"password-of-"))[1:-1] not in log


@pytest.mark.parametrize(
    "logins", [1, pytest.param(70, marks=not_on_rabbitmq("one user can fill RabbitMQ's pool"))]
)
def test_hung_requests_do_not_delay_other_users(node, proxy, logins):
    """Statement 30. The pool has 64 connections, and one user can occupy 16 of them."""
    proxy.faults[b"uid=dave"] = None
    hung = [amqp.Client(*node.address) for _ in range(logins)]
    for client in hung:
        client.start()
        client.start_ok("dave", password("dave"))
    eventually(lambda: len(proxy.injected) >= min(logins, 16), "the requests hang")
    assert log_in(node, "alice", vhost="sales") == 200
    assert log_in(node, "guest", "guest") == 200
    proxy.faults.clear()
    proxy.disconnect()
    for client in hung:
        client.abort()
