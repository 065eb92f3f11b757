"""External users in the HTTP API: logins, permissions, UI sessions and links."""

import base64
import json
import socket
import threading
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from kit import amqp, ldap
from kit.auth_server import HANG
from kit.certificates import Authority
from kit.http import http
from kit.tokens import Provider
from kit.wait import eventually

from .http_api_broker import HTTP_SLOTS, PASSWORD, external_cluster, unique
from .oauth2_broker import warren

UI = {"x-warren-pages": "1"}
MESSAGE = {"properties": {}, "routing_key": "key", "payload": "x", "payload_encoding": "string"}
GET = {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
BAD_TOKEN = (401, {"error": "not_authorized", "reason": "Not_Authorized"})
# Both an internal administrator and a user of the HTTP backend have this name.
NAMESAKE = f"guest:{PASSWORD}"


@pytest.fixture(scope="module")
def site(binary, tmp_path_factory):
    with external_cluster(binary, tmp_path_factory.mktemp("api"), size=2) as made:
        yield made


@pytest.fixture
def node(site):
    return site.nodes[0]


def send(node, method, path, headers, body=None, port=None):
    """The status, headers and body of the response to a request without default credentials."""
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    url = f"http://127.0.0.1:{port or node.http_port}{path}"
    try:
        response = urllib.request.urlopen(
            urllib.request.Request(url, data, headers, method=method), timeout=60
        )
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.headers, response.read().decode()


def bearer(token):
    return {"Authorization": f"Bearer {token}"}


def start_session(node, body=None, headers=None):
    """The headers of the UI's later requests."""
    status, head, _ = send(node, "POST", "/api/session", UI | (headers or {}), body)
    assert status == 200
    return UI | {"cookie": head["set-cookie"].split(";")[0]}


def whoami(node, headers):
    status, _, body = send(node, "GET", "/api/whoami", headers)
    return (json.loads(body)["name"], json.loads(body)["tags"]) if status == 200 else status


def test_a_token_works_as_a_bearer_token_and_as_a_password(site, node):
    """Statements 17 and 21."""
    token = site.provider.token("tag:administrator")
    assert whoami(node, bearer(token)) == ("alice", ["administrator"])
    assert http(node, "GET", "/whoami", user=f"guest:{token}")[1]["name"] == "alice"
    assert http(node, "GET", "/users", headers=bearer(token))[0] == 200


def test_refusals_have_rabbitmqs_bodies(site, node):
    expired = site.provider.token("tag:administrator", lifetime_s=-5)
    for token in (expired, "garbage"):
        assert http(node, "GET", "/whoami", headers=bearer(token)) == BAD_TOKEN
    assert http(node, "GET", "/whoami", user=f"alice:{expired}") == BAD_TOKEN
    assert http(node, "GET", "/whoami", user=f"{expired}:")[0] == 401
    assert "eyJ" not in node.log_path.read_text()
    untagged = http(node, "GET", "/whoami", headers=bearer(site.provider.token("read:*/*")))
    assert untagged == (401, {"error": "not_authorised", "reason": "Not management user"})


def test_tags_come_from_the_http_backend(node):
    """Statement 22."""
    assert http(node, "GET", "/whoami", user=f"root:{PASSWORD}")[1]["tags"] == ["administrator"]
    assert http(node, "GET", "/whoami", user="root:wrong")[0] == 401


@pytest.mark.parametrize("backend", ["http", "oauth2"])
def test_the_backend_decides_permissions_and_not_an_internal_namesake(site, node, backend):
    """Statement 3. The user may use the vhost `team`, names that start with `own` and keys that do."""
    scopes = ["tag:management", *(f"{kind}:team/own*/own*" for kind in ("configure", "read", "write"))]
    user = NAMESAKE if backend == "http" else f":{site.provider.token(*scopes, sub='guest')}"
    own, other = unique("own"), unique("other")
    for path in (f"/queues/team/{other}", f"/exchanges/team/{other}", f"/queues/%2F/{own}"):
        assert http(node, "PUT", path, {"durable": True, "type": "topic"})[0] == 201

    def status(method, path, body=None):
        return http(node, method, path, body, user=user)[0]

    assert [vhost["name"] for vhost in http(node, "GET", "/vhosts", user=user)[1]] == ["team"]
    assert {queue["vhost"] for queue in http(node, "GET", "/queues", user=user)[1]} == {"team"}
    assert status("PUT", f"/queues/team/{own}", {"durable": True}) == 201
    assert status("PUT", f"/exchanges/team/{own}", {"type": "topic"}) == 201
    assert status("POST", f"/bindings/team/e/{own}/q/{own}", {"routing_key": "own.#"}) == 201
    assert status("POST", f"/exchanges/team/{own}/publish", MESSAGE | {"routing_key": "own.1"}) == 200
    assert len(http(node, "POST", f"/queues/team/{own}/get", GET, user=user)[1]) == 1
    dead_letters = {"durable": True, "arguments": {"x-dead-letter-exchange": other}}
    for method, path, body in [
        ("GET", "/users", None),
        ("PUT", "/users/guest", {"password": "new", "tags": "administrator"}),
        ("GET", "/user-limits/guest", None),
        ("GET", f"/queues/%2F/{own}", None),
        ("DELETE", f"/queues/team/{other}", None),
        ("DELETE", f"/queues/team/{other}/contents", None),
        ("POST", f"/queues/team/{other}/get", GET),
        ("PUT", f"/queues/team/{unique('own')}", dead_letters),
        ("POST", f"/bindings/team/e/{other}/q/{own}", {"routing_key": "own"}),
        ("POST", f"/bindings/team/e/{own}/q/{own}", {"routing_key": "#"}),
        ("POST", f"/exchanges/team/{other}/publish", MESSAGE | {"routing_key": "own"}),
        ("POST", f"/exchanges/team/{own}/publish", MESSAGE),
        ("POST", f"/warren/queues/team/{own}/move", {"to": {"exchange": other, "routing_key": "own"}}),
        ("POST", f"/warren/queues/team/{own}/move", {"to": {"exchange": own, "routing_key": "key"}}),
    ]:
        assert status(method, path, body) == 401, (method, path)


def test_an_external_administrator_needs_permissions_for_messages_and_grants_none(site, node):
    token = site.provider.token("tag:administrator", sub="guest")
    queue, vhost = unique("q"), unique("v")
    assert http(node, "PUT", f"/queues/%2F/{queue}", {"durable": True})[0] == 201
    assert http(node, "POST", f"/queues/%2F/{queue}/get", GET, headers=bearer(token))[0] == 401
    assert http(node, "POST", "/exchanges/%2F/amq.direct/publish", MESSAGE, headers=bearer(token))[0] == 401
    assert http(node, "PUT", f"/vhosts/{vhost}", {}, headers=bearer(token))[0] == 201
    assert http(node, "GET", f"/vhosts/{vhost}/permissions") == (200, [])


def test_connections_belong_to_the_internal_user_of_a_shared_name(node):
    internal = amqp.Client(*node.address).login(vhost="team")
    external = amqp.Client(*node.address).login("dev", PASSWORD, "team")
    assert http(node, "GET", "/connections", user=NAMESAKE) == (200, [])
    assert http(node, "DELETE", "/connections/username/guest", user=NAMESAKE)[0] == 401
    assert [one["user"] for one in http(node, "GET", "/connections", user=f"dev:{PASSWORD}")[1]] == ["dev"]
    internal.close()
    external.close()


def test_metrics_accept_external_users(site, node):
    for tag, expected in [("monitoring", 200), ("management", 401)]:
        headers = bearer(site.provider.token(f"tag:{tag}"))
        assert send(node, "GET", "/metrics/per-object", headers, port=node.metrics_port)[0] == expected


def test_a_session_works_on_every_node_and_stores_no_readable_password(site):
    session = start_session(site.nodes[0], {"name": "guest", "password": PASSWORD})
    for node in site.nodes:
        assert whoami(node, session) == ("guest", ["management"])
        assert [one["name"] for one in json.loads(send(node, "GET", "/api/vhosts", session)[2])] == ["team"]
    files = [path for path in site.nodes[0].data_path.rglob("*") if path.is_file()]
    stored = b"".join(path.read_bytes() for path in files)
    assert b"guest (external)" in stored
    assert PASSWORD.encode() not in stored + site.nodes[0].log_path.read_bytes()
    assert send(site.nodes[1], "DELETE", "/api/session", session)[0] == 204
    assert [whoami(node, session) for node in site.nodes] == [401, 401]


def test_an_ldap_session_survives_a_restart_and_checks_permissions_as_the_user(binary, tmp_path):
    with ldap.Slapd(tmp_path) as slapd, ldap.Proxy(slapd) as proxy:
        settings = f"""
auth_backends.4 = ldap
auth_ldap.servers.1 = 127.0.0.1
auth_ldap.port = {proxy.port}
auth_ldap.timeout = 60000
auth_ldap.user_dn_pattern = uid=${{username}},{ldap.PEOPLE}
auth_ldap.queries.vhost_access = {{in_group, "cn=vhost-${{vhost}},{ldap.GROUPS}"}}
auth_ldap.queries.tags = [{{management, {{constant, true}}}}]
"""
        with external_cluster(binary, tmp_path, settings=settings) as site:
            [node] = site.nodes
            assert http(node, "PUT", "/vhosts/sales", {})[0] == 201
            session = start_session(node, {"name": "alice", "password": ldap.password("alice")})
            node.restart(*node.options)
            vhosts = json.loads(send(node, "GET", "/api/vhosts", session)[2])
            assert [vhost["name"] for vhost in vhosts] == ["sales"]


def test_a_session_follows_the_backend_and_survives_its_outage(site, node):
    name = site.service.add_user(unique("dev"), PASSWORD, "management")
    session = start_session(node, {"name": name, "password": PASSWORD})
    for response, expected in [("allow monitoring", (name, ["monitoring"])), (500, 503), ("deny", 401)]:
        site.service.users[name] = lambda *_, response=response: response
        assert http(node, "DELETE", "/warren/auth-cache") == (200, {"unreachable_nodes": []})
        assert [whoami(one, session) for one in site.nodes] == [expected, expected]

    def is_not_replayed():
        before = len(site.service.calls(name))
        assert [whoami(one, session) for one in site.nodes] == [401, 401]
        return len(site.service.calls(name)) == before

    eventually(is_not_replayed, "the refused password is no longer sent")


def test_a_session_sends_the_vhost_and_survives_its_refusal(site, node):
    name = unique("dev")

    def respond(path, sent):
        if path != "user":
            return "allow"
        return "deny" if sent.get("vhost") == "/" else "allow management"

    site.service.users[name] = respond
    session = start_session(node, {"name": name, "password": PASSWORD})
    statuses = [send(node, "GET", f"/api/exchanges/{vhost}", session)[0] for vhost in ("team", "%2F", "team")]
    assert statuses == [200, 401, 200]


def test_a_local_shovel_sends_the_vhost_with_its_password(site, node):
    name = site.service.add_user(unique("dev"), PASSWORD, check=lambda *_: "deny")
    uri = f"amqp://{name}:{PASSWORD}@/team"
    value = {"src-uri": uri, "src-queue": "a", "dest-uri": uri, "dest-queue": "b"}
    assert http(node, "PUT", f"/parameters/shovel/team/{name}", {"value": value})[0] == 201
    eventually(lambda: site.service.calls(name, "user"), "the shovel logs in")
    assert http(node, "DELETE", f"/parameters/shovel/team/{name}")[0] == 204
    assert site.service.calls(name, "user")[0]["vhost"] == "team"


def test_a_session_and_its_event_stream_end_when_the_token_expires(site, node):
    expiry = int(time.time()) + 8
    session = start_session(node, headers=bearer(site.provider.token("tag:management", exp=expiry)))
    events = send(node, "GET", "/api/warren/events?get=/whoami", session)[2]
    assert '"name":"alice"' in events
    # The stream sends something at most every two seconds.
    assert time.time() >= expiry and events.count("\n\n") <= 5
    assert [whoami(one, session) for one in site.nodes] == [401, 401]


def test_only_the_same_users_token_renews_a_session(site, node):
    session = start_session(node, headers=bearer(site.provider.token("tag:management")))
    stranger = site.provider.token("tag:administrator", sub="bob")
    assert send(node, "PUT", "/api/session", session | bearer(stranger))[0] == 401
    renewed = site.provider.token("tag:monitoring")
    assert send(node, "PUT", "/api/session", session | bearer(renewed))[0] == 200
    assert whoami(site.nodes[1], session) == ("alice", ["monitoring"])
    assert send(node, "PUT", "/api/session", UI | {"cookie": "warren_session=x"} | bearer(renewed))[0] == 401


def test_a_session_ends_with_the_old_password_that_started_it(node):
    name = unique("rotating")
    assert http(node, "PUT", f"/users/{name}", {"password": "old", "tags": "management"})[0] == 201

    def keep_old(ms):
        body = {"password": "new", "keep_old_ms": ms}
        assert http(node, "POST", f"/warren/users/{name}/rotate-password", body)[0] == 204

    sessions = [start_session(node, {"name": name, "password": "old"})]
    keep_old(3_600_000)
    sessions += [start_session(node, {"name": name, "password": one}) for one in ("old", "new")]
    assert [whoami(node, session) != 401 for session in sessions] == [True, True, True]
    keep_old(0)
    assert [whoami(node, session) != 401 for session in sessions] == [False, False, True]


def test_a_renewal_in_flight_does_not_undo_a_logout(site, node):
    name = site.service.add_user(unique("dev"), PASSWORD, "management")
    session = start_session(node, {"name": name, "password": PASSWORD})
    asked, logged_out = threading.Event(), threading.Event()

    def respond_after_the_logout(*_):
        asked.set()
        logged_out.wait(60)
        return "allow management"

    site.service.users[name] = respond_after_the_logout
    assert http(node, "DELETE", "/warren/auth-cache")[0] == 200
    with ThreadPoolExecutor(1) as pool:
        renewal = pool.submit(send, node, "PUT", "/api/session", session)
        assert asked.wait(60)
        assert send(site.nodes[1], "DELETE", "/api/session", session)[0] == 204
        logged_out.set()
        assert renewal.result()[0] == 401
    assert [whoami(one, session) for one in site.nodes] == [401, 401]


def test_posting_a_token_needs_idp_initiated_logon(site, node):
    form = f"access_token={site.provider.token('tag:management')}".encode()
    status, headers, body = send(node, "POST", "/login", {}, form)
    assert (status, headers["set-cookie"], "idp_initiated" in body) == (400, None, True)


def test_an_external_users_shovel_with_credentials_gets_their_permissions(site, node):
    user = f":{site.provider.token('tag:policymaker', 'read:team/*', sub='guest')}"
    source, target, forbidden = unique("own"), unique("own"), unique("other")
    uri = f"amqp://dev:{PASSWORD}@/team"

    def define(name, uri, destination):
        value = {"src-uri": uri, "src-queue": source, "dest-uri": uri}
        value |= {"dest-exchange": destination, "dest-exchange-key": "own"}
        return http(node, "PUT", f"/parameters/shovel/team/{name}", {"value": value}, user=user)

    for path in (f"queues/team/{source}", f"queues/team/{target}", f"exchanges/team/{target}"):
        assert http(node, "PUT", f"/{path}", {"durable": True, "type": "fanout"})[0] == 201
    assert http(node, "POST", f"/bindings/team/e/{target}/q/{target}", {})[0] == 201
    for bare in ("amqp:///team", "amqp://guest@/team"):
        assert define("bare", bare, target)[0] == 400
    upstream = {"value": {"uri": uri}}
    assert http(node, "PUT", "/parameters/federation-upstream/team/up", upstream, user=user)[0] == 400

    assert define("allowed", uri, target)[0] == 201
    http(node, "POST", "/exchanges/team/amq.default/publish", MESSAGE | {"routing_key": source})
    eventually(lambda: http(node, "POST", f"/queues/team/{target}/get", GET)[1], "the message is moved")
    assert http(node, "DELETE", "/parameters/shovel/team/allowed")[0] == 204

    assert http(node, "PUT", f"/exchanges/team/{forbidden}", {"type": "fanout"})[0] == 201
    assert define("refused", uri, forbidden)[0] == 201
    http(node, "POST", "/exchanges/team/amq.default/publish", MESSAGE | {"routing_key": source})
    eventually(lambda: "refused for user 'dev'" in str(http(node, "GET", "/shovels")[1]), "it is refused")
    assert http(node, "DELETE", "/parameters/shovel/team/refused")[0] == 204

    # The password is right, but the link's owner is not on the node's machine.
    assert define("local", f"amqp://guest:{PASSWORD}@/team", target)[0] == 201
    eventually(lambda: "login refused" in str(http(node, "GET", "/shovels")[1]), "the login is refused")
    assert http(node, "DELETE", "/parameters/shovel/team/local")[0] == 204


def test_a_shovel_cannot_log_in_as_an_internal_user_that_the_chain_excludes(binary, tmp_path):
    with Provider(Authority(tmp_path)) as provider:
        settings = f"auth_backends.1 = oauth2\n{provider.settings()}"
        with warren(binary, tmp_path, settings) as node:
            owner = bearer(provider.token("tag:policymaker", "tag:monitoring", "read:%2F/own"))
            uri = "amqp://guest:guest@/%2F"
            value = {"src-uri": uri, "src-queue": "payroll", "dest-uri": uri, "dest-queue": "own"}
            assert http(node, "PUT", "/parameters/shovel/%2F/s", {"value": value}, headers=owner)[0] == 201

            def reason():
                return http(node, "GET", "/shovels", headers=owner)[1][0].get("reason", "")

            eventually(lambda: "login refused" in reason(), "the login is refused")
            assert http(node, "GET", "/queues", headers=owner) == (200, [])


def test_a_hung_backend_leaves_room_for_probes_and_other_users(site, node):
    """Statement 30. More requests wait for the backend than the listener has connection slots."""
    site.service.users["hang"] = lambda *_: HANG
    with ExitStack() as stack:
        for number in range(HTTP_SLOTS + 10):
            credentials = base64.b64encode(f"hang:{number}".encode()).decode()
            client = stack.enter_context(socket.create_connection(("127.0.0.1", node.http_port)))
            request = f"GET /api/whoami HTTP/1.1\r\nhost: x\r\nauthorization: Basic {credentials}\r\n\r\n"
            client.sendall(request.encode())
            eventually(lambda n=number: len(site.service.calls("hang")) > n, "it is asked", every_s=0.005)
        assert send(node, "GET", "/health/live", {})[0] == 200
        assert http(node, "GET", "/overview")[0] == 200
        assert http(node, "GET", "/vhosts", headers=bearer(site.provider.token("tag:management")))[0] == 200


def test_disable_basic_auth_leaves_only_bearer_tokens(binary, tmp_path):
    with external_cluster(binary, tmp_path, settings="management.disable_basic_auth = true") as site:
        [node], token = site.nodes, site.provider.token("tag:management")
        disabled = (401, {"error": "not_authorised", "reason": "HTTP access denied: basic auth disabled"})
        for user in ("guest:guest", f"alice:{token}"):
            assert http(node, "GET", "/whoami", user=user) == disabled
        assert send(node, "POST", "/api/login", {}, b"username=guest&password=guest")[0] == 401
        assert send(node, "POST", "/api/session", UI, {"name": "guest", "password": "guest"})[0] == 401
        status, headers, _ = send(node, "GET", "/api/whoami", {})
        assert (status, headers["www-authenticate"]) == (401, None)
        assert whoami(node, start_session(node, headers=bearer(token))) == ("alice", ["management"])


def test_login_session_timeout_limits_the_age_of_a_session(binary, tmp_path):
    with warren(binary, tmp_path, "management.login_session_timeout = 2\n") as node:
        session = start_session(node, {"name": "guest", "password": "guest"})
        time.sleep(1)
        status, headers, _ = send(node, "PUT", "/api/session", session)
        assert status == 200
        assert 60 < int(headers["set-cookie"].rpartition("Max-Age=")[2]) < 120
        for minutes, expected in [(2, ("guest", ["administrator"])), (0, 401)]:
            (tmp_path / "rabbitmq.conf").write_text(f"management.login_session_timeout = {minutes}\n")
            node.restart(*node.options)
            assert whoami(node, session) == expected
