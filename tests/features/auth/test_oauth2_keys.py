"""Signing keys from files and from providers that rotate them, fail or hang."""

import contextlib
import subprocess
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from cryptography.hazmat.primitives import serialization
from kit import amqp
from kit.certificates import Authority
from kit.tokens import DISCOVERY, Key, Provider
from kit.wait import eventually

from .oauth2_broker import CHAIN, login_code, may_declare, warren, warren_only

pytestmark = warren_only

FILES = dict(rsa="RS256", pkcs1="PS256", p256="ES256", p384="ES384", ed25519="EdDSA", certificate="ES256")
# Each name is a resource server with its own provider, so that the tests do not share a key cache.
PROVIDERS = (
    "idle",
    "direct",
    "tenant",
    "flooded",
    "rekeyed",
    "failing",
    "hung",
    "plain",
    "untrusted",
    "unverified",
)
# The host name and purpose of each self-signed certificate that is its own `cacertfile`.
SELF_SIGNED = {
    "pinned": ("localhost", "serverAuth"),
    "misnamed": ("other.example", "serverAuth"),
    "client": ("localhost", "clientAuth"),
}
CIPHER = "ECDHE-ECDSA-CHACHA20-POLY1305"
# The TLS options for providers whose certificate names only *.idp.test and exact.test.
TLS_OPTIONS = {
    "wildcard": ["sni = a.idp.test", f"ciphers.1 = {CIPHER}", "reuse_sessions = false"],
    "no_wildcard": ["sni = a.idp.test", "hostname_verification = none"],
    "exact": ["sni = exact.test", "hostname_verification = none"],
    "default_sni": ["sni = none"],
    "no_sni": ["sni = disable"],
}


def self_signed(directory, name):
    """Stands in for an `Authority` whose own certificate is the server's."""
    (host, purpose), path, key = SELF_SIGNED[name], directory / f"{name}.crt", directory / f"{name}.key"
    command = (
        f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN={name} "
        f"-addext subjectAltName=DNS:{host} -addext extendedKeyUsage={purpose}"
    )
    subprocess.run([*command.split(), "-keyout", key, "-out", path], check=True, capture_output=True)
    return SimpleNamespace(path=path, issue=lambda *_: (path, key))


@pytest.fixture(scope="module")
def setup(binary, tmp_path_factory):
    directory = tmp_path_factory.mktemp("keys")
    authority, stranger = Authority(directory), Authority(directory, "stranger")
    files = {name: Key(algorithm, name) for name, algorithm in FILES.items()}
    for name, key in files.items():
        (directory / f"{name}.pem").write_text(key.pem())
    (directory / "pkcs1.pem").write_text(files["pkcs1"].pem(serialization.PublicFormat.PKCS1))
    _, private = authority.issue("certificate", "/CN=signer")
    files["certificate"].private = serialization.load_pem_private_key(private.read_bytes(), None)

    with contextlib.ExitStack() as stack:
        providers, lines = {}, []
        for name in (*PROVIDERS, *SELF_SIGNED, *TLS_OPTIONS, "loopback"):
            trusted = self_signed(directory, name) if name in SELF_SIGNED else authority
            signer = {"untrusted": stranger, "unverified": stranger, "loopback": None}.get(name, trusted)
            certificate = {"san": "DNS:*.idp.test,DNS:exact.test"} if name in TLS_OPTIONS else {}
            providers[name] = stack.enter_context(Provider(signer, **certificate))
            lines += [f"oauth_providers.{name}.https.{option}" for option in TLS_OPTIONS.get(name, ())]
            lines += [
                f"resource_servers.{name}.oauth_provider_id = {name}",
                f"oauth_providers.{name}.issuer = {providers[name].issuer}/",
                f"oauth_providers.{name}.https.cacertfile = {trusted.path}",
            ]
        lines += [f"signing_keys.{name} = {directory / name}.pem" for name in files]
        lines += [
            "resource_server_id = files",
            "scope_prefix = rabbitmq.",
            "default_key = rsa",
            "require_exp = false",
            "resource_servers.regex.scope_pattern_syntax = regex",
            f"oauth_providers.direct.jwks_uri = {providers['direct'].jwks_uri}",
            f"oauth_providers.direct.signing_keys.rsa = {directory}/rsa.pem",
            "oauth_providers.tenant.discovery_endpoint_path = v2/.well-known/custom",
            "oauth_providers.tenant.discovery_endpoint_params.appid = a&b",
            "oauth_providers.unverified.https.verify = verify_none",
        ]
        settings = CHAIN + "".join(f"auth_oauth2.{line}\n" for line in lines)
        node = stack.enter_context(warren(binary, directory, settings))
        yield SimpleNamespace(node=node, files=files, **providers)


def login(setup, audience, key=None, **options):
    """The reply code for a token that is signed with `key`, or with its provider's first key."""
    key = key or getattr(setup, audience).keys[0]
    return login_code(setup.node, key.token("read:*/*", aud=audience, **options))


@pytest.mark.parametrize("name", FILES)
def test_a_pem_file_verifies_tokens(setup, name):
    assert login(setup, "files", setup.files[name]) == 200
    assert login(setup, "files", Key(FILES[name], name)) == 403


def test_the_default_key_verifies_tokens_without_a_key_id(setup):
    codes = [login(setup, "files", setup.files[name], header={"kid": None}) for name in ("rsa", "pkcs1")]
    assert codes == [200, 403]


def test_exp_can_be_made_optional(setup):
    """Statement 7."""
    assert [login(setup, "files", setup.files["rsa"], exp=exp) for exp in (None, 1)] == [200, 403]


def test_scopes_can_be_regular_expressions(setup):
    token = setup.files["rsa"].token(r"configure:.*/{sub}-\d+", aud="regex")
    assert [may_declare(setup.node, token, queue) for queue in ("alice-12", "alice-1x")] == [True, False]


def test_only_a_plausible_token_causes_a_request(setup):
    for password in "secret", "a.b.c", setup.idle.token(aud="other"), setup.idle.token(aud="idle", exp=1):
        assert login_code(setup.node, password) == 403
    assert setup.idle.requests == []
    assert login(setup, "idle") == 200
    assert setup.idle.requests == [DISCOVERY, "/jwks"]


def test_jwks_uri_replaces_discovery_and_adds_to_the_files(setup):
    assert [login(setup, "direct", key) for key in (setup.files["rsa"], None, setup.files["rsa"])] == [
        200
    ] * 3
    assert setup.direct.requests == ["/jwks"]


def test_discovery_uses_the_configured_path_and_parameters(setup):
    assert login(setup, "tenant") == 200
    assert setup.tenant.requests == ["/v2/.well-known/custom?appid=a%26b", "/jwks"]


def test_a_key_of_another_provider_is_refused(setup):
    assert login(setup, "unverified") == 200
    assert login(setup, "files", setup.unverified.keys[0]) == 403
    assert login(setup, "unverified", setup.files["rsa"]) == 403


def test_keys_need_https_with_a_trusted_certificate(setup):
    assert (login(setup, "untrusted"), setup.untrusted.requests) == (403, [])
    setup.plain.discovery["jwks_uri"] = setup.plain.jwks_uri.replace("https:", "http:")
    assert login(setup, "plain") == 403
    for reason in "invalid peer certificate", "no jwks_uri that starts with https://":
        eventually(lambda: reason in setup.node.log_path.read_text(), f"the log says {reason!r}")


def test_a_provider_on_loopback_needs_no_tls(setup):
    assert (login(setup, "loopback"), setup.loopback.requests) == (200, [DISCOVERY, "/jwks"])


def test_tls_options_take_effect(setup):
    assert [name for name in TLS_OPTIONS if login(setup, name) == 200] == ["wildcard", "exact", "no_sni"]
    assert setup.wildcard.handshakes == [("a.idp.test", CIPHER, False)] * 2
    assert setup.no_sni.handshakes[0][0] is None


def test_a_self_signed_certificate_in_cacertfile_needs_the_right_name_and_purpose(setup):
    assert {name: login(setup, name) for name in SELF_SIGNED} == {
        "pinned": 200,
        "misnamed": 403,
        "client": 403,
    }


def test_a_new_key_with_a_known_id_replaces_the_old_one(setup):
    [old] = setup.rekeyed.keys
    assert login(setup, "rekeyed") == 200
    setup.rekeyed.keys = [Key(kid=old.kid)]
    eventually(lambda: login(setup, "rekeyed") == 200, "the node has the new key")
    assert login(setup, "rekeyed", old) == 403


def test_a_flood_of_unknown_key_ids_is_limited_and_does_not_block_a_rotation(setup):
    provider, old = setup.flooded, setup.flooded.keys[0]
    assert login(setup, "flooded") == 200

    def is_limited():
        before = provider.fetches
        assert [login(setup, "flooded", Key()) for _ in range(10)] == [403] * 10
        return provider.fetches - before <= 2

    eventually(is_limited, "most unknown key IDs cause no fetch")
    provider.keys = [Key()]
    eventually(lambda: login(setup, "flooded", Key()) == 403 and login(setup, "flooded") == 200, "rotation")
    assert login(setup, "flooded", old) == 403


def test_old_keys_survive_failed_fetches(setup):
    provider, old = setup.failing, setup.failing.keys[0]
    assert login(setup, "failing") == 200
    for provider.status, provider.keys in (500, [Key()]), (200, []):
        before = provider.fetches
        assert (login(setup, "failing", Key()), provider.fetches) == (403, before + 1)
        assert login(setup, "failing", old) == 200


def test_a_hung_provider_delays_only_logins_with_unknown_keys(setup):
    provider, new = setup.hung, Key()
    assert login(setup, "hung") == 200
    provider.responding.clear()
    provider.keys.append(new)
    with ThreadPoolExecutor(4) as pool:
        waiting = [pool.submit(login, setup, "hung", new) for _ in range(4)]
        eventually(lambda: provider.fetches >= 2, "the request for the new key hangs")
        assert login(setup, "hung") == 200
        amqp.Client(*setup.node.address).login().close()
        assert [one.result() for one in waiting] == [403] * 4
    provider.responding.set()
    eventually(lambda: login(setup, "hung", new) == 200, "the new key is loaded")


def test_a_withdrawn_key_stops_working_after_the_periodic_refresh(binary, tmp_path):
    with Provider(Authority(tmp_path)) as provider:
        settings = CHAIN + provider.settings() + "auth_oauth2.jwks_refresh_interval_s = 1\n"
        with warren(binary, tmp_path, settings) as node:
            token = provider.token("read:*/*")
            assert login_code(node, token) == 200
            provider.keys = [Key()]
            eventually(lambda: login_code(node, token) == 403, "the withdrawn key is refused")
