"""Calls every route as every kind of user, and runs the links of external users, on three nodes.

Each user may use the vhost `team`, and there the names and routing keys that start with `own`.
test_revocation.py does the same for rights that are revoked while an operation runs.
"""

import base64
import itertools
import json
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import pytest
from kit import ldap
from kit.http import http
from kit.wait import eventually

from .http_api_broker import PASSWORD, external_cluster, team_rules, unique

EXTERNAL = ["token", "ldap", "http"]
PERMISSIONS = ["configure", "write", "read"]
# The LDAP user who has each tag.
TAGS = {
    "impersonator": "erin",
    "management": "dave",
    "policymaker": "carol",
    "monitoring": "bob",
    "administrator": "alice",
}
TAG_QUERIES = ", ".join(f'{{{tag}, {{equals, "${{username}}", "{user}"}}}}' for tag, user in TAGS.items())
LDAP = f"""
auth_backends.4 = ldap
auth_ldap.servers.1 = 127.0.0.1
auth_ldap.timeout = 60000
auth_ldap.user_dn_pattern = uid=${{username}},{ldap.PEOPLE}
auth_ldap.queries.vhost_access = {{equals, "${{vhost}}", "team"}}
auth_ldap.queries.resource_access = {{match, {{string, "${{name}}"}}, {{string, "^own"}}}}
auth_ldap.queries.topic_access = {{match, {{string, "${{routing_key}}"}}, {{string, "^own"}}}}
auth_ldap.queries.tags = [{TAG_QUERIES}]
"""
# The routes on which even an internal administrator needs read permission.
MESSAGE_ROUTES = re.compile(
    r"/(get|move|groups|scheduled|tracking|messages(/\{position\})?|history(/\w+)?|undelete|export|import)$"
)
FOREIGN_QUEUE = "own-in-the-foreign-vhost"


@pytest.fixture(scope="module")
def site(binary, tmp_path_factory):
    with ldap.Slapd(tmp_path_factory.mktemp("slapd")) as slapd:
        settings = f"{LDAP}auth_ldap.port = {slapd.port}"
        with external_cluster(binary, tmp_path_factory.mktemp("permissions"), 3, settings) as site:
            site.root = token(site, "administrator", "*/*/*", sub="root")
            for tag in TAGS:
                site.service.add_user(f"http-{tag}", PASSWORD, tag, team_rules)
                must(site, "PUT", f"/users/internal-{tag}", {"password": PASSWORD, "tags": tag})
                must(site, "PUT", f"/permissions/team/internal-{tag}", dict.fromkeys(PERMISSIONS, "^own"))
            must(site, "PUT", "/vhosts/foreign", {})
            must(site, "PUT", f"/queues/foreign/{FOREIGN_QUEUE}", {"durable": True})

            def is_current(node):
                # This route waits for the node's catalogue.
                status, upgrade = http(node, "GET", "/warren/upgrade")
                return status == 200 and upgrade["enabled_format"] == upgrade["supported_format"]

            eventually(lambda: all(map(is_current, site.nodes)), "every node has the definitions")
            yield site


def token(site, tag, pattern, **claims):
    scopes = [f"tag:{tag}", *(f"{permission}:{pattern}" for permission in PERMISSIONS)]
    return f":{site.provider.token(*scopes, lifetime_s=7200, **claims)}"


def login(site, kind, tag):
    if kind == "token":
        return token(site, tag, "team/own*/own*")
    return f"{TAGS[tag]}:{ldap.password(TAGS[tag])}" if kind == "ldap" else f"{kind}-{tag}:{PASSWORD}"


def call(site, method, path, body=None, user=None):
    return http(site.nodes[0], method, path, body, user=user or site.root)


def must(site, method, path, body=None, user=None):
    status, response = call(site, method, path, body, user)
    assert status < 300, (method, path, response)
    return response


def requests(site):
    """Each route's method, pattern and rights, with each vhost and name that it is called for."""
    for pattern, operations in must(site, "GET", "/warren/openapi.json")["paths"].items():
        for method, operation in operations.items():
            rights = operation["description"].removeprefix("Required rights: ").rstrip(".").split(", ")
            targets = [("team", "own")]
            if "{vhost}" in pattern:
                targets.append(("foreign", "own"))
            if set(rights) & set(PERMISSIONS):
                targets.append(("team", "other"))
            if rights == ["administrator"] and method != "get":
                targets = [("missing", "own")]
            if rights != ["none"]:
                yield from ((method.upper(), pattern, rights, *target) for target in targets)


def is_allowed(kind, tag, pattern, rights, vhost, name):
    """Restates the rules of docs/reference/http-api.md. A new term in the route table raises a KeyError."""
    is_administrator, is_monitor = tag == "administrator", tag in ("administrator", "monitoring")
    is_unrestricted = is_administrator and kind == "internal"
    is_exempt = is_unrestricted and not MESSAGE_ROUTES.search(pattern)
    has = dict.fromkeys(PERMISSIONS, (vhost, name) == ("team", "own") or is_exempt) | {
        "management": tag != "impersonator",
        "policymaker": tag == "policymaker" or is_administrator,
        "monitoring": is_monitor,
        "administrator": is_administrator,
        "self or monitoring": is_monitor,
        "self or administrator": is_administrator,
        "vhost": vhost == "team" or is_administrator,
        "vhost or monitoring": vhost == "team" or is_monitor,
        "read everywhere": is_unrestricted,
        "full access": is_unrestricted,
    }
    if pattern.endswith("/import"):
        # An import publishes to the default exchange, whose name no user's pattern matches.
        has["write"] = False
    return all(has[right] for right in rights)


def send(connection, method, path, user):
    """Sends a malformed body, which a node parses only after it has authorized the request."""
    headers = {"Authorization": f"Basic {base64.b64encode(user.encode()).decode()}"}

    def attempt():
        connection.request(method, path, b"{" if method in ("PUT", "POST") else None, headers)
        return connection.getresponse()

    try:
        response = attempt()
    except ConnectionError:
        # A node closes a connection that is idle, or whose last body it has not read.
        connection.close()
        response = attempt()
    if "event-stream" in response.getheader("content-type", ""):
        connection.close()
        return response.status, ""
    return response.status, response.read().decode()


@pytest.mark.parametrize("tag", TAGS)
@pytest.mark.parametrize("kind", ["internal", *EXTERNAL])
def test_every_route_admits_exactly_its_users(site, kind, tag):
    user, cases, wrong = login(site, kind, tag), list(requests(site)), []
    assert len(cases) > 300
    with ExitStack() as stack:
        connections = [
            stack.enter_context(closing(HTTPConnection("127.0.0.1", node.http_port, timeout=60)))
            for node in site.nodes
        ]
        # Each tag starts at another node, so that every route is called on all of them.
        rotation = itertools.islice(itertools.cycle(connections), list(TAGS).index(tag), None)
        for method, pattern, rights, vhost, name in cases:
            path = re.sub(r"\{\w+\}", f"{name}-missing", pattern.replace("{vhost}", vhost))
            status, body = send(next(rotation), method, path, user)
            leaks = FOREIGN_QUEUE in body and tag not in ("administrator", "monitoring")
            if leaks or (status != 401) != is_allowed(kind, tag, pattern, rights, vhost, name):
                wrong.append((method, path, status, body[:200]))
    assert wrong == []


def declare(site, vhost, name=None):
    """Declares a topic exchange, and a queue of the same name that receives all of its messages."""
    name = name or unique("own")
    must(site, "PUT", f"/exchanges/{vhost}/{name}", {"type": "topic", "durable": True})
    must(site, "PUT", f"/queues/{vhost}/{name}", {"durable": True})
    must(site, "POST", f"/bindings/{vhost}/e/{name}/q/{name}", {"routing_key": "#"})
    return name


def publish(site, vhost, exchange, user=None):
    message = {"properties": {}, "routing_key": "own", "payload": "x", "payload_encoding": "string"}
    return call(site, "POST", f"/exchanges/{vhost}/{exchange}/publish", message, user)[0]


def receives(site, vhost, queue):
    get = {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    status, messages = call(site, "POST", f"/queues/{vhost}/{queue}/get", get)
    return status == 200 and len(messages) == 1


def await_forwarding(site, source, target):
    eventually(lambda: publish(site, *source) and receives(site, *target), f"{target} gets a message")


def shovel(source, exchange):
    value = {"src-uri": "amqp:///team", "src-queue": source, "dest-uri": "amqp:///team"}
    return value | {"dest-exchange": exchange, "dest-exchange-key": "own"}


def link(name, value, **fields):
    return {"vhost": "team", "component": "shovel", "name": name, "value": value, **fields}


@pytest.mark.parametrize("kind", EXTERNAL)
def test_names_in_the_body_are_authorized_for_an_external_administrator(site, kind):
    user, own = login(site, kind, "administrator"), declare(site, "team")
    message = {"vhost": "foreign", "queue": FOREIGN_QUEUE, "exchange": "", "routing_key": ""}
    message |= {"properties_base64": "AAA=", "payload": "x", "payload_encoding": "string"}
    for method, path, body in [
        ("POST", "/standby/replay", {"messages": [message]}),
        ("POST", f"/bindings/team/e/{own}/q/{own}", {"routing_key": "other"}),
        ("PUT", "/queues/team/own-new", {"durable": True, "arguments": {"x-dead-letter-exchange": "other"}}),
        ("POST", "/definitions", {"parameters": [link(own, shovel("other", own), owner="guest")]}),
        ("GET", "/global-parameters/internal_migration", None),
    ]:
        assert call(site, method, path, body, user)[0] == 401, path
    assert publish(site, "foreign", "amq.fanout", user) == 401
    assert must(site, "POST", "/standby/replay", {"messages": [message]}) == {"failed": []}


@pytest.mark.parametrize("record", ["migration", "link_owner_0"])
def test_a_policymaker_cannot_read_the_records_of_links(site, record):
    users = [login(site, "internal", tag) for tag in ("policymaker", "administrator")]
    path = f"/global-parameters/internal_{record}"
    assert [call(site, "GET", path, user=user)[0] for user in (*users, site.root)] == [401, 404, 404]


def test_one_unreadable_queue_denies_backups_the_standby_and_migration(site):
    users = [all_except(site, FOREIGN_QUEUE), all_except(site, "nothing"), site.root]
    with closing(HTTPConnection("127.0.0.1", site.nodes[0].http_port, timeout=60)) as connection:
        for method, path in [
            ("GET", "/api/warren/backups/missing/catalogue"),
            ("POST", "/api/standby/accept"),
            ("POST", "/api/standby/follow"),
            ("PUT", "/api/warren/migration"),
        ]:
            is_refused = [send(connection, method, path, user)[0] == 401 for user in users]
            assert is_refused == [True, False, False], path


def test_concurrent_requests_leave_a_link_with_the_owner_of_its_definition(site):
    name, users = declare(site, "team"), ["internal-policymaker", "http-policymaker"]
    path = f"/parameters/federation-upstream/team/{name}"

    def export():
        [stored] = [one for one in must(site, "GET", "/definitions")["parameters"] if one["name"] == name]
        return stored["owner"].removesuffix(" (external)"), stored["value"]["consumer-tag"]

    def put(user):
        value = {"uri": "amqp:///team", "consumer-tag": user}
        must(site, "PUT", path, {"value": value}, f"{user}:{PASSWORD}")
        owner, author = export()
        # An export reports no owner for a definition that is replaced while it runs.
        assert owner in (author, "(unknown)")

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(put, users * 30))
    assert export() in [(user, user) for user in users]
    must(site, "DELETE", path)


def all_except(site, name):
    """An administrator who may use every name but one."""

    def check(_, parameters):
        return "deny" if parameters.get("name") == name else "allow"

    return f"{site.service.add_user(unique('user'), PASSWORD, 'administrator', check)}:{PASSWORD}"


@pytest.mark.parametrize("tag", ["policymaker", "administrator"])
@pytest.mark.parametrize("kind", EXTERNAL)
def test_a_shovel_needs_and_gets_its_owners_permissions(site, kind, tag):
    user, source, target = login(site, kind, tag), declare(site, "team"), declare(site, "team")
    path, value = f"/parameters/shovel/team/{source}", shovel(source, target)
    for change, reason in [
        ({"src-uri": "amqp:///foreign"}, 'may not connect to vhost "foreign"'),
        ({"dest-uri": ["amqp:///team", "amqp://"]}, 'may not connect to vhost "/"'),
        ({"src-uri": "amqp://guest@/team"}, 'may not log in as "guest"'),
        ({"src-queue": "other"}, 'may not configure queue "other"'),
        ({"src-queue": "other", "src-predeclared": True}, 'may not read from queue "other"'),
        ({"dest-exchange": "amq.fanout"}, 'may not write to exchange "amq.fanout"'),
        ({"dest-exchange-key": "other"}, 'with routing key "other"'),
    ]:
        status, response = call(site, "PUT", path, {"value": value | change}, user)
        assert status == 400 and reason in response["reason"], response
    must(site, "PUT", path, {"value": value}, user)
    await_forwarding(site, ("team", source), ("team", target))
    must(site, "DELETE", path)


def test_an_idle_shovel_stops_when_the_backend_denies_its_source(site):
    source, target, denied = declare(site, "team"), declare(site, "team"), set()

    def check(_, parameters):
        return "deny" if (parameters.get("name"), parameters.get("permission")) in denied else "allow"

    def is_refused():
        return f"read access to queue '{source}'" in json.dumps(must(site, "GET", "/shovels/team"))

    user = f"{site.service.add_user(unique('user'), PASSWORD, 'policymaker', check)}:{PASSWORD}"
    path = f"/parameters/shovel/team/{source}"
    must(site, "PUT", path, {"value": shovel(source, target) | {"reconnect-delay": 1}}, user)
    await_forwarding(site, ("team", source), ("team", target))
    denied.add((source, "read"))
    call(site, "DELETE", "/warren/auth-cache")
    eventually(is_refused, "the shovel stops", 90)
    must(site, "DELETE", path)


def test_an_export_keeps_a_links_permissions_and_an_import_cannot_widen_them(site):
    user, source, target = login(site, "token", "administrator"), declare(site, "team"), declare(site, "team")
    path = f"/parameters/shovel/team/{source}"

    def export():
        return next(one for one in must(site, "GET", "/definitions")["parameters"] if one["name"] == source)

    must(site, "POST", "/definitions", {"parameters": [link(source, shovel(source, target))]}, user)
    exported = export()
    assert {grant["names"]["exact"] for grant in exported["delegation"]["grants"]} == {source, target}
    for parameter in exported, exported | {"owner": ""}:
        must(site, "DELETE", path)
        must(site, "POST", "/definitions", {"parameters": [parameter]}, "guest:guest")
        assert export() == exported
    await_forwarding(site, ("team", source), ("team", target))

    exported["value"]["src-queue"] = "other"
    for grant in exported["delegation"]["grants"]:
        grant["names"] = {"all_except": []}
    document = {"vhosts": [{"name": source}], "parameters": [exported]}
    status, response = call(site, "POST", "/definitions", document, user)
    assert status == 400 and 'may not read from queue "other"' in response["reason"]
    assert call(site, "GET", f"/vhosts/{source}")[0] == 404
    must(site, "DELETE", path)


def test_federation_needs_no_internal_user_and_stays_within_its_owners_permissions(site):
    vhost = unique("downstream")
    must(site, "PUT", f"/vhosts/{vhost}", {})
    source, forbidden = declare(site, "foreign"), unique("own")
    upstream = {"value": {"uri": "amqp:///foreign", "exchange": source}}
    must(site, "PUT", f"/parameters/federation-upstream/{vhost}/up", upstream, all_except(site, forbidden))
    later = declare(site, vhost)
    declare(site, vhost, forbidden)
    policy = {"pattern": "^own", "apply-to": "exchanges", "definition": {"federation-upstream": "up"}}
    must(site, "PUT", f"/policies/{vhost}/federate", policy)
    await_forwarding(site, ("foreign", source), (vhost, later))

    def is_refused():
        publish(site, "foreign", source)
        links = must(site, "GET", f"/federation-links/{vhost}")
        return any(f"write access to exchange '{forbidden}'" in one.get("error", "") for one in links)

    eventually(is_refused, "the other link is refused")
    assert not receives(site, vhost, forbidden)
    must(site, "DELETE", f"/vhosts/{vhost}")


@pytest.mark.parametrize("protocol", ["amqp091", "amqp10"])
def test_a_shovel_declares_its_queues_without_an_internal_user(site, protocol):
    source, target = declare(site, "foreign"), unique("new")
    value = {"src-uri": "amqp:///foreign", "src-exchange": source, "src-exchange-key": "#"}
    value |= {"dest-uri": "amqp:///foreign", "dest-protocol": protocol}
    value |= {"dest-address": f"/queues/{target}"} if protocol == "amqp10" else {"dest-queue": target}
    must(site, "PUT", f"/parameters/shovel/foreign/{source}", {"value": value})
    await_forwarding(site, ("foreign", source), ("foreign", target))
    must(site, "DELETE", f"/parameters/shovel/foreign/{source}")
