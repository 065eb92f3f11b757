"""Which tokens are accepted, and what their scopes grant.

"Statement N" in a docstring is a testable statement of the authentication reference.
"""

import hashlib
import hmac
import json
import time

import pytest
from jwt.utils import base64url_encode
from kit.http import http
from kit.tokens import FULL_ACCESS, Key

from .oauth2_broker import (
    connect,
    login_code,
    may_declare,
    may_publish,
    shared_broker,
    unique,
    warren_only,
    whoami,
)


@pytest.fixture(scope="module")
def node(request, tmp_path_factory):
    with shared_broker(request, tmp_path_factory.mktemp("oauth2")) as node:
        yield node


@pytest.fixture(scope="module")
def token(node):
    return node.provider.token


@pytest.fixture(scope="module")
def vhost(node):
    name = unique()
    assert http(node, "PUT", f"/vhosts/{name}", {})[0] == 201
    yield name
    http(node, "DELETE", f"/vhosts/{name}")


def test_the_subject_is_the_user_whatever_name_the_client_sends(node, token):
    """Statement 4."""
    for claimed in "", "guest", "mallory":
        client = connect(node, token(*FULL_ACCESS), user=claimed)
        client.publish_confirmed(1, "amq.direct", "key", b"", user_id="alice")
        client.close()


def test_the_audience_must_name_exactly_one_resource_server(node, token):
    """Statement 5."""
    audiences = [["account", "rabbitmq"], "account rabbitmq", "other", None, ["rabbitmq", "keycloak"]]
    assert [login_code(node, token(*FULL_ACCESS, aud=aud)) for aud in audiences] == [200, 200, 403, 403, 403]


def test_expired_and_forged_tokens_are_refused(node, token):
    """Statements 6 and 7."""
    key, valid = node.provider.keys[0], token(*FULL_ACCESS)
    header, claims, signature = valid.split(".")

    def signed_as(algorithm):
        return (
            base64url_encode(json.dumps({"alg": algorithm, "kid": key.kid}).encode()).decode() + f".{claims}"
        )

    mac = hmac.digest(key.pem().encode(), signed_as("HS256").encode(), hashlib.sha256)
    refused = {
        "expired": token(*FULL_ACCESS, lifetime_s=-1),
        "no exp": token(*FULL_ACCESS, exp=None),
        "exp as text": token(*FULL_ACCESS, exp="9999999999"),
        "unsigned": f"{header}.{claims}.",
        "alg none": signed_as("none") + ".",
        "public key as secret": f"{signed_as('HS256')}.{base64url_encode(mac).decode()}",
        "another key": Key("RS256", key.kid).token(*FULL_ACCESS),
        "other claims": f"{header}.{token(*FULL_ACCESS, sub='root').split('.')[1]}.{signature}",
    }
    assert login_code(node, valid) == 200
    assert {name: login_code(node, one) for name, one in refused.items()} == dict.fromkeys(refused, 403)


def test_exp_may_be_fractional_or_far_away(node, token):
    for exp in time.time() + 600.5, int(time.time()) + 60 * 86400:
        assert may_publish(node, token(*FULL_ACCESS, exp=exp), "amq.direct")


def test_a_new_key_id_causes_one_fetch(node, token):
    """Statements 8 and 9."""
    assert login_code(node, token(*FULL_ACCESS)) == 200
    key, before = Key(), node.provider.fetches
    node.provider.keys.append(key.jwk(alg=None, use=None))
    assert [login_code(node, key.token(*FULL_ACCESS)) for _ in range(3)] == [200] * 3
    assert node.provider.fetches == before + 1


def test_every_supported_algorithm_verifies(node):
    keys = [Key(algorithm) for algorithm in ("RS256", "ES256", "ES384", "EdDSA", "HS256")]
    node.provider.keys += [key.jwk() for key in keys]
    families = ["RS256 RS384 RS512 PS256 PS384 PS512", "ES256", "ES384", "EdDSA", "HS256 HS384 HS512"]
    codes = {}
    for key, algorithms in zip(keys, families, strict=True):
        for key.algorithm in algorithms.split():
            codes[key.algorithm] = login_code(node, key.token(*FULL_ACCESS))
    assert codes == dict.fromkeys(" ".join(families).split(), 200)


def test_a_token_and_a_key_without_an_id_match(node):
    key = Key()
    node.provider.keys.append(key.jwk(kid=None))
    assert login_code(node, key.token(*FULL_ACCESS, header={"kid": None})) == 200


def test_a_scope_opens_only_its_vhosts(node, token, vhost):
    """Statement 14."""
    assert [login_code(node, token("read:%2F/*"), one) for one in ("/", vhost)] == [200, 530]
    assert login_code(node, token(scope="read:*/* other.read:*/*")) == 530


def test_a_scope_covers_only_its_resources(node, token):
    """Statement 15."""
    assert may_publish(node, token("write:*/amq.d*"), "amq.direct")
    client = connect(node, token("write:*/amq.d*"))
    client.publish(1, "amq.fanout", "")
    text = "ACCESS_REFUSED - write access to exchange 'amq.fanout' in vhost '/' refused for user 'alice'"
    client.expect_channel_close(1, 403, text, "basic.publish")
    client.close()


@pytest.mark.parametrize(
    "scope, direct, topic",
    [("*/*", True, False), ("*/*/*", True, True), ("*/*/a.*", True, True), ("*/*/b.*", True, False)],
)
def test_a_topic_exchange_needs_a_scope_with_a_routing_key(node, token, scope, direct, topic):
    """Statement 16."""
    permitted = [
        may_publish(node, token(f"write:{scope}"), one, "a.b") for one in ("amq.direct", "amq.topic")
    ]
    assert permitted == [direct, topic]


def test_a_tag_opens_the_http_api_but_no_vhost(node, token):
    """Statements 17 and 21."""
    administrator = token("tag:administrator", "tag:monitoring")
    assert whoami(node, administrator) == ("alice", ["administrator", "monitoring"])
    assert http(node, "GET", "/users", user=f":{administrator}")[0] == 200
    assert login_code(node, administrator) == 530
    assert whoami(node, token(*FULL_ACCESS)) == 401
    assert whoami(node, token("tag:administrator", lifetime_s=-1)) == 401


def test_an_alias_stands_for_its_scopes(node, token):
    """Statement 18."""
    assert whoami(node, token(roles=["admin"])) == ("alice", ["administrator"])
    assert may_declare(node, token(scope="admin"), unique())
    assert login_code(node, token(roles=["developer"])) == 530


@pytest.mark.parametrize("named", [True, pytest.param(False, marks=warren_only)])
def test_variables_limit_users_to_their_own_queues(node, token, vhost, named):
    """Statement 19."""
    own, where = token("configure:{vhost}/{sub}-*"), vhost if named else "/"
    assert [may_declare(node, own, f"{user}-1", where) for user in ("alice", "bob")] == [True, False]


def test_an_unknown_variable_stands_for_its_name(node, token):
    own = token("configure:*/{team}-*")
    assert [may_declare(node, own, queue) for queue in ("team-1", "{team}-1", "-1")] == [True, False, False]


def test_scopes_are_found_by_a_path(node, token):
    """Statement 20."""
    roles = {"roles": ["rabbitmq.read:*/*"]}
    assert login_code(node, token(resource_access={"rabbitmq": roles})) == 200
    assert login_code(node, token(resource_access={"account": roles})) == 530


def test_a_keycloak_token(node, token):
    claims = {
        "aud": ["keycloak", "account"],
        "sub": "b5e1a7d2-4a5c-4e0f-9d53-0f6a1c2e7b90",
        "typ": "Bearer",
        "azp": "orders",
        "scope": "openid profile email",
        "preferred_username": "service-account-orders",
        "realm_access": {"roles": ["offline_access", "keycloak.tag:monitoring"]},
        "authorization": {"permissions": [{"rsname": "orders", "scopes": ["keycloak.configure:*/orders-*"]}]},
    }
    key = Key("RS256")
    node.provider.keys += [Key("RS256").jwk(use="enc", alg="RSA-OAEP"), key]
    keycloak = key.token(**claims)
    assert whoami(node, keycloak) == ("service-account-orders", ["monitoring"])
    assert [may_declare(node, keycloak, queue) for queue in ("orders-1", "other")] == [True, False]


def test_an_entra_id_token(node):
    key = Key("RS256")
    node.provider.keys.append(
        key.jwk(alg=None, key_ops=None, x5t=key.kid, issuer="https://example.com/{tenantid}")
    )
    claims = {"aud": "api://6f1c2b3a", "scope": None, "nbf": int(time.time()), "ver": "1.0", "appid": "0c9e"}
    claims |= {"roles": ["Broker.Manage", "6f1c2b3a.write:*/*"], "header": {"x5t": key.kid}}
    assert whoami(node, key.token(**claims, upn="ann@example.com")) == ("ann@example.com", ["management"])
    assert whoami(node, key.token(**claims)) == ("0c9e", ["management"])
    assert may_publish(node, key.token(**claims), "amq.direct")


def test_an_auth0_token(node, token):
    auth0 = token(
        aud=["https://mq.example.com", "https://tenant.example.com/userinfo"],
        sub="auth0|65f1c0de",
        scope="openid mq.tag:policymaker",
        permissions=["mq.write:*/*"],
        header={"typ": "at+jwt"},
    )
    assert whoami(node, auth0) == ("auth0|65f1c0de", ["policymaker"])
    assert may_publish(node, auth0, "amq.direct")


def test_a_rich_authorization_request(node, token):
    details = [
        {
            "type": "broker",
            "locations": ["cluster:finance/queue:pay-*"],
            "actions": ["configure", "management"],
        },
        {"type": "broker", "locations": ["cluster:sales"], "actions": ["configure", "administrator"]},
    ]
    rich = token(aud="finance", authorization_details=details)
    assert whoami(node, rich) == ("alice", ["management"])
    assert [may_declare(node, rich, queue) for queue in ("pay-1", "other")] == [True, False]
