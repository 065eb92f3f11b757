"""Access that is configured in advanced.config and in `auth_config`."""

import subprocess

import pytest
from kit import ldap
from kit.cluster import Cluster
from kit.http import http
from kit.ldap import GROUPS, PEOPLE, SERVICE, log_in, password
from kit.tokens import Key

from .oauth2_broker import login_code, may_declare, whoami

pytestmark = ldap.not_on_rabbitmq("needs its own node")

PEM_KEY, SECRET, REPLACED_KEY = Key("ES256", "key.1"), Key("HS256", "secret"), Key("ES256", "replaced")
SECRET.private = b"a shared secret of more than thirty-two bytes"

ADVANCED = """
[{rabbit, [{auth_backends, [rabbit_auth_backend_oauth2,
                            {rabbit_auth_backend_ldap,
                             [rabbit_auth_backend_ldap, rabbit_auth_backend_internal]},
                            rabbit_auth_backend_internal]}]},
 {rabbitmq_auth_backend_oauth2, [
   {resource_server_id, <<"rabbitmq">>},
   {extra_scopes_source, <<"roles">>},
   {scope_aliases, #{<<"api://orders.admin">> => [<<"rabbitmq.configure:*/orders-*">>,
                                                  <<"rabbitmq.tag:monitoring">>]}},
   {resource_servers, #{<<"mq.example.com">> => [{scope_prefix, <<"mq.">>}],
                        <<"heir">> => [{scope_prefix, <<"rabbitmq.">>}],
                        <<"bare">> => [{scope_prefix, <<"rabbitmq.">>}, {scope_aliases, #{}}]}},
   {key_config, [{signing_keys, #{
     <<"key.1">> => {pem, <<"@PEM@">>},
     <<"secret">> => {map, #{<<"kty">> => <<"MAC">>, <<"alg">> => <<"HS256">>, <<"value">> => <<"@SECRET@">>}}
   }}]}]},
 {rabbitmq_auth_backend_ldap, [
   {servers, ["127.0.0.1"]},
   {dn_lookup_attribute, "uid"},
   {dn_lookup_base, "@PEOPLE@"},
   {dn_lookup_bind, {"@SERVICE@", "@PASSWORD@"}},
   {vhost_access_query, {'or', [{in_group, "cn=admins,@GROUPS@"},
                                {in_group, "cn=monitors,@GROUPS@", "uniqueMember"}]}},
   {tag_queries, [{administrator, {in_group, "cn=admins,@GROUPS@"}}]}]}].
"""


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    directory = tmp_path_factory.mktemp("advanced")
    values = {"PEM": PEM_KEY.pem(), "SECRET": SECRET.private.decode(), "PASSWORD": password("service")}
    advanced = ADVANCED
    for name, value in (values | {"PEOPLE": PEOPLE, "GROUPS": GROUPS, "SERVICE": SERVICE}).items():
        advanced = advanced.replace(f"@{name}@", value)
    (directory / "advanced.config").write_text(advanced)
    (directory / "replaced.pem").write_text(REPLACED_KEY.pem())
    with ldap.Slapd(tmp_path_factory.mktemp("slapd")) as slapd:
        conf = (
            f"auth_ldap.port = {slapd.port}\nauth_oauth2.signing_keys.replaced = {directory}/replaced.pem\n"
        )
        with ldap.broker(binary, directory, conf) as node:
            yield node


@pytest.mark.parametrize("key", [PEM_KEY, SECRET], ids=["pem", "map"])
def test_a_signing_key_in_key_config_verifies_tokens(node, key):
    assert login_code(node, key.token("read:*/*")) == 200
    assert login_code(node, Key(key.algorithm, key.kid).token("read:*/*")) == 403


def test_key_config_replaces_the_signing_keys_of_rabbitmq_conf(node):
    assert login_code(node, REPLACED_KEY.token("read:*/*")) == 403


def test_an_alias_grants_its_scopes_and_no_others(node):
    token = PEM_KEY.token(roles=["api://orders.admin"])
    assert whoami(node, token) == ("alice", ["monitoring"])
    assert may_declare(node, token, "orders-1")
    assert not may_declare(node, token, "invoices-1")


def test_an_empty_map_of_aliases_overrides_the_top_level_ones(node):
    tokens = [
        PEM_KEY.token("tag:management", aud=aud, roles=["api://orders.admin"]) for aud in ("heir", "bare")
    ]
    assert [whoami(node, token)[1] for token in tokens] == [["management", "monitoring"], ["management"]]


def test_a_resource_server_has_its_own_prefix(node):
    assert login_code(node, PEM_KEY.token(aud="mq.example.com", scope="mq.read:*/*")) == 200
    assert login_code(node, PEM_KEY.token("read:*/*", aud="mq.example.com")) == 530


def test_all_authorization_backends_of_an_entry_must_agree(node):
    assert log_in(node, "alice") == 403
    for user in ("alice", "bob", "carol"):
        ldap.put(node, f"/users/{user}", {"password_hash": "", "tags": ""})
    for user in ("alice", "carol"):
        ldap.put(node, f"/permissions/%2F/{user}", {"configure": ".*", "write": ".*", "read": ".*"})
    assert [log_in(node, user) for user in ("alice", "bob", "carol")] == [200, 530, 530]
    assert http(node, "GET", "/whoami", user=f"alice:{password('alice')}")[1]["tags"] == ["administrator"]


def test_the_log_and_the_http_api_show_no_secret(node):
    pages = [http(node, "GET", path) for path in ("/overview", "/nodes", "/auth", "/definitions")]
    assert [status for status, _ in pages] == [200] * 4
    shown = node.log_path.read_text() + repr(pages)
    assert password("service") not in shown and SECRET.private.decode() not in shown


def test_a_node_without_the_internal_backend_is_ready_and_accepts_local_commands(binary, tmp_path):
    (tmp_path / "key.pem").write_text(PEM_KEY.pem())
    (tmp_path / "warren.toml").write_text(
        "shards = 1\nauth_config = '''\nauth_backends.1 = oauth2\nauth_oauth2.resource_server_id = rabbitmq\n"
        f"auth_oauth2.signing_keys.key\\.1 = {tmp_path}/key.pem\n'''\n"
    )
    cluster = Cluster(binary, tmp_path / "node", 1)
    [node] = cluster.nodes
    node.options = ["--config", str(tmp_path / "warren.toml")]
    with cluster:
        assert login_code(node, PEM_KEY.token("read:*/*")) == 200
        assert log_in(node, "guest", "guest") == 403
        environment = {"WARREN_DATA_DIR": str(node.data_path)}
        listed = subprocess.run(
            [binary, "users", "list"], env=environment, capture_output=True, text=True, check=True
        )
        assert "guest" in listed.stdout
