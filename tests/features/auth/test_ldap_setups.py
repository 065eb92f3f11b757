"""LDAP setups that each need a node of their own: chains, DN lookup, TLS and failover."""

import contextlib
import socket
import ssl

import pika
import pytest
from kit import amqp10, ldap
from kit.amqp10_codec import message
from kit.certificates import Authority
from kit.cluster import free_port
from kit.http import http
from kit.ldap import GROUPS, PEOPLE, SERVICE, log_in, not_on_rabbitmq, password
from kit.wait import eventually

LDAP_FIRST = "auth_backends.1 = ldap\nauth_backends.2 = internal\n"
PATTERN = f"auth_ldap.user_dn_pattern = uid=${{username}},{PEOPLE}\n"
ADMINS_ONLY = f'auth_ldap.queries.vhost_access = {{in_group, "cn=admins,{GROUPS}"}}\n'


def service_account(key):
    return f"auth_ldap.{key}.user_dn = {SERVICE}\nauth_ldap.{key}.password = {password('service')}\n"


def lookup(attribute):
    return f"auth_ldap.dn_lookup_attribute = {attribute}\nauth_ldap.dn_lookup_base = {PEOPLE}\n"


@pytest.fixture(scope="module")
def slapd(tmp_path_factory):
    with ldap.Slapd(tmp_path_factory.mktemp("slapd")) as slapd:
        yield slapd


@pytest.fixture
def start(binary, slapd, tmp_path):
    """Starts a node with these parts of a rabbitmq.conf."""

    def start(*parts, hosts=("127.0.0.1",), port=slapd.port, timeout_ms=20000):
        servers = "".join(f"auth_ldap.servers.{n} = {host}\n" for n, host in enumerate(hosts, 1))
        conf = f"{servers}auth_ldap.port = {port}\nauth_ldap.timeout = {timeout_ms}\n" + "".join(parts)
        return stack.enter_context(ldap.broker(binary, tmp_path, conf))

    with contextlib.ExitStack() as stack:
        yield start


@contextlib.contextmanager
def refusing(host, port):
    """Reserves an address without listening on it."""
    with socket.socket() as reserved:
        reserved.bind((host, port))
        yield


def assert_logged(node, text):
    if not ldap.RABBITMQ:
        eventually(lambda: text in node.log_path.read_text(), f"the log contains {text!r}")


def test_an_internal_user_logs_in_while_ldap_is_down(start):
    """Statement 1."""
    port = free_port()
    with refusing("127.0.0.1", port):
        node = start(LDAP_FIRST, PATTERN, port=port)
        assert log_in(node, "guest", "guest") == 200
        assert log_in(node, "alice") == 403
    assert_logged(node, "Connection refused")


def test_an_internal_user_logs_in_while_ldap_hangs(start, slapd):
    """Statements 1 and 30."""
    with ldap.Proxy(slapd) as proxy:
        proxy.faults[b""] = None
        node = start(LDAP_FIRST, PATTERN, port=proxy.port, timeout_ms=300)
        assert log_in(node, "guest", "guest") == 200
        assert log_in(node, "alice") == 403
        eventually(lambda: proxy.injected, "a request hangs")
    assert_logged(node, "auth_ldap.timeout is 300 ms")


@not_on_rabbitmq("depends on how Warren divides the timeout between servers")
def test_a_login_fails_over_to_the_server_that_answers(start, slapd):
    with ldap.Proxy(slapd, "127.0.0.3", slapd.port) as hung, refusing("127.0.0.2", slapd.port):
        hung.faults[b""] = None
        node = start(LDAP_FIRST, PATTERN, hosts=("127.0.0.3", "127.0.0.2", "127.0.0.1"), timeout_ms=6000)
        assert log_in(node, "alice") == 200
        assert log_in(node, "bob") == 200
        assert hung.injected
        assert not hung.saw("password-of-")


@not_on_rabbitmq("RabbitMQ retries binds")
def test_a_bind_is_repeated_only_if_the_server_was_busy(start, slapd):
    with ldap.Proxy(slapd) as first, ldap.Proxy(slapd, "127.0.0.2", first.port) as second:
        node = start(LDAP_FIRST, PATTERN, hosts=("127.0.0.1", "127.0.0.2"), port=first.port, timeout_ms=5000)
        assert log_in(node, "alice") == 200
        first.faults = second.faults = {b"unanswered": None, b"busy": ldap.result(0x61, 51)}
        assert [log_in(node, "alice", secret) for secret in ("unanswered", "busy")] == [403, 403]
        assert sorted(first.injected + second.injected) == [b"busy", b"busy", b"unanswered"]


@not_on_rabbitmq("RabbitMQ does not confirm grants")
def test_without_a_bound_connection_only_the_publishers_of_disabled_accounts_stop(start, slapd):
    query = f'auth_ldap.queries.resource_access = {{exists, "cn=board,{GROUPS}"}}\n'
    diagnostics = {"alice": b"", "bob": b"AcceptSecurityContext error, data 533, v4563", "carol": b""}
    with ldap.Proxy(slapd) as proxy:
        node = start(LDAP_FIRST, lookup("uid"), service_account("dn_lookup_bind"), query, port=proxy.port)
        sessions = [
            amqp10.Connection(node.address).login(one, password(one)).session() for one in diagnostics
        ]
        senders = [session.sender("/exchanges/amq.match") for session in sessions]
        for user, diagnostic in diagnostics.items():
            proxy.faults[password(user).encode()] = ldap.result(0x61, 49, diagnostic)
        proxy.faults[b"uid=carol"] = ldap.result(0x65, 32)
        proxy.disconnect()

        def is_unconfirmed():
            senders[0].publish(message(b""))
            return "password is no longer valid" in node.log_path.read_text()

        def await_end(session, sender):
            eventually(lambda: (sender.send(message(b"")), session.ended(0.5))[1], "the publisher is revoked")

        eventually(is_unconfirmed, "a confirmation fails")
        await_end(sessions[1], senders[1])
        await_end(sessions[2], senders[2])
        assert senders[0].publish(message(b""))
        assert proxy.injected.count(password("alice").encode()) == 1
        assert b"uid=carol" in proxy.injected


def test_internal_authorization_needs_the_user_in_the_database(start):
    """Statement 2."""
    node = start(
        "auth_backends.1.authn = ldap\nauth_backends.1.authz = internal\nauth_backends.2 = internal\n",
        PATTERN,
    )
    ldap.put(node, "/users/bob", {"password_hash": "", "tags": ""})
    assert log_in(node, "alice") == 403
    assert log_in(node, "bob") == 530
    ldap.put(node, "/permissions/%2F/bob", {"configure": "", "write": "", "read": ""})
    assert log_in(node, "bob") == 200
    assert log_in(node, "bob", "wrong") == 403


@not_on_rabbitmq("RabbitMQ also binds with the internal user's password")
def test_ldap_authorizes_internal_users(start):
    tags = f'auth_ldap.queries.tags = [{{monitoring, {{in_group, "cn=admins,{GROUPS}"}}}}]\n'
    chain = "auth_backends.1.authn = internal\nauth_backends.1.authz = ldap\n"
    node = start(chain, PATTERN, service_account("other_bind"), ADMINS_ONLY, tags)
    for user in ("alice", "bob"):
        ldap.put(node, f"/users/{user}", {"password": "internal", "tags": ""})
    assert log_in(node, "alice", "internal") == 200
    assert log_in(node, "alice") == 403
    assert log_in(node, "bob", "internal") == 530
    assert http(node, "GET", "/whoami", user="alice:internal")[1]["tags"] == ["monitoring"]


@not_on_rabbitmq("needs a TLS listener")
def test_a_certificate_logs_in_without_a_password(start, slapd):
    port, ca = free_port(), slapd.authority
    certificate, key = ca.issue("broker", "/CN=localhost")
    listener = (
        f"listeners.ssl.1 = 127.0.0.1:{port}\nssl_options.cacertfile = {ca.path}\n"
        f"ssl_options.certfile = {certificate}\nssl_options.keyfile = {key}\n"
        "ssl_options.verify = verify_peer\nssl_cert_login_from = common_name\nauth_mechanisms.1 = EXTERNAL\n"
    )
    start("auth_backends.1 = ldap\n", listener, lookup("uid"), service_account("other_bind"), ADMINS_ONLY)

    def connect(user):
        context = ssl.create_default_context(cafile=ca.path)
        context.load_cert_chain(*ca.issue(user, f"/CN={user}"))
        options = {
            "ssl_options": pika.SSLOptions(context),
            "credentials": pika.credentials.ExternalCredentials(),
        }
        pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port, **options)).close()

    connect("alice")
    with pytest.raises(pika.exceptions.ProbableAccessDeniedError, match="530"):
        connect("bob")


def test_a_service_account_looks_up_the_dn_before_the_bind(start):
    node = start(LDAP_FIRST, lookup("mail"), service_account("dn_lookup_bind"), ADMINS_ONLY)
    assert log_in(node, "alice@example.com", password("alice")) == 200
    assert log_in(node, "a@example.com", password("a")) == 530
    for name in ("alice", "alice*", "x)(uid=alice"):
        assert log_in(node, name, password("alice")) == 403, name
    assert log_in(node, "alice@example.com", password("service")) == 403
    for user in ("dave", "erin"):
        assert log_in(node, "shared@example.com", password(user)) == 403
    assert ldap.RABBITMQ or "password-of-" not in node.log_path.read_text()


def test_the_user_looks_up_the_dn_after_binding_with_an_active_directory_name(start):
    patterns = (
        "auth_ldap.user_bind_pattern = uid=${ad_user},ou=${ad_domain},dc=example,dc=com\n"
        "auth_ldap.user_dn_pattern = ${ad_user}@example.com\n"
    )
    node = start(LDAP_FIRST, patterns, lookup("mail"), ADMINS_ONLY)
    assert log_in(node, "people\\alice", password("alice")) == 200
    assert log_in(node, "people\\bob", password("bob")) == 530
    assert log_in(node, "alice") == 403


def tls(mode, ca):
    options = "auth_ldap.ssl_options"
    return f"auth_ldap.{mode} = true\n{options}.verify = verify_peer\n{options}.cacertfile = {ca.path}\n"


@pytest.mark.parametrize("mode", ["use_ssl", "use_starttls"])
@pytest.mark.parametrize("trusted", [True, False], ids=["right CA", "wrong CA"])
def test_the_password_is_sent_only_to_a_verified_server(start, slapd, tmp_path, mode, trusted):
    ca = slapd.authority if trusted else Authority(tmp_path, "other")
    port = slapd.tls_port if mode == "use_ssl" else slapd.port
    sni = "auth_ldap.ssl_options.sni = localhost\n"
    node = start(LDAP_FIRST, PATTERN, tls(mode, ca), sni, port=port)
    before = len(slapd.log())
    assert log_in(node, "alice") == (200 if trusted else 403)
    if trusted:
        assert "TLS established" in slapd.log()[before:].split(" BIND ")[0]
    else:
        assert " BIND " not in slapd.log()[before:]
        assert_logged(node, "UnknownIssuer")


def test_a_certificate_for_another_host_is_refused(start, slapd):
    node = start(LDAP_FIRST, PATTERN, tls("use_ssl", slapd.authority), port=slapd.tls_port)
    assert log_in(node, "alice") == 403
    assert_logged(node, "not valid for name")


def test_a_refused_starttls_does_not_fall_back_to_plaintext(start, slapd):
    with ldap.Proxy(slapd) as proxy:
        proxy.faults[b"1.3.6.1.4.1.1466.20037"] = ldap.result(0x78, 2)
        node = start(LDAP_FIRST, PATTERN, tls("use_starttls", slapd.authority), port=proxy.port)
        assert log_in(node, "alice") == 403
        assert proxy.injected
        assert not proxy.saw("alice")


@not_on_rabbitmq("RabbitMQ may escape the name")
def test_the_default_pattern_sends_the_user_name_unchanged(start, slapd):
    with ldap.Proxy(slapd) as proxy:
        node = start(LDAP_FIRST, ADMINS_ONLY, port=proxy.port)
        codes = [log_in(node, f"uid={user},{PEOPLE}", password(user)) for user in ("alice", "bob")]
        assert codes == [200, 530]
        for name in "jo+ops@example.com", "CORP\\jo+ops", "Doe, Jo":
            assert log_in(node, name, "secret") == 403
            assert proxy.saw(name)


@not_on_rabbitmq("depends on how Warren escapes the name")
def test_a_full_dn_does_not_bypass_the_lookup(start):
    node = start(LDAP_FIRST, lookup("uid"), service_account("dn_lookup_bind"))
    assert log_in(node, "alice") == 200
    assert log_in(node, SERVICE, password("service")) == 403
