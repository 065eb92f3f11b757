"""Signed access tokens, and a mock OpenID provider that publishes their keys over HTTPS."""

import functools
import json
import secrets
import ssl
import threading
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

AUDIENCE = "rabbitmq"
FULL_ACCESS = ("configure:*/*", "write:*/*/*", "read:*/*/*")
DISCOVERY = "/.well-known/openid-configuration"


class Key:
    """A new signing key for a JWS algorithm such as RS256, PS384, ES256, EdDSA or HS256."""

    def __init__(self, algorithm="ES256", kid=None):
        self.algorithm, self.kid = algorithm, kid or uuid.uuid4().hex[:12]
        if algorithm.startswith(("RS", "PS")):
            self.private = rsa.generate_private_key(65537, 2048)
        elif algorithm.startswith("ES"):
            self.private = ec.generate_private_key(
                {"ES256": ec.SECP256R1, "ES384": ec.SECP384R1}[algorithm]()
            )
        elif algorithm == "EdDSA":
            self.private = ed25519.Ed25519PrivateKey.generate()
        else:
            self.private = secrets.token_bytes(64)

    def jwk(self, **fields):
        """The public key as a JWK. A field that is set to None is left out."""
        public = self.private if isinstance(self.private, bytes) else self.private.public_key()
        jwk = jwt.get_algorithm_by_name(self.algorithm).to_jwk(public, as_dict=True)
        return _without_none(jwk | {"kid": self.kid, "alg": self.algorithm, "use": "sig"} | fields)

    def pem(self, form=serialization.PublicFormat.SubjectPublicKeyInfo):
        """The public key in PEM format."""
        return self.private.public_key().public_bytes(serialization.Encoding.PEM, form).decode()

    def sign(self, claims, **header):
        """A token with exactly these claims. A header field that is set to None is left out."""
        header = _without_none({"kid": self.kid} | header)
        return jwt.PyJWS().encode(json.dumps(claims).encode(), self.private, self.algorithm, header)

    def token(self, *scopes, lifetime_s=600, header=None, **claims):
        """A token for the user `alice` and the audience `rabbitmq`, whose prefix the scopes get.

        `claims` override the defaults, and a claim that is set to None is left out."""
        defaults = {
            "sub": "alice",
            "aud": AUDIENCE,
            "exp": int(time.time()) + lifetime_s,
            "jti": uuid.uuid4().hex,
            "scope": " ".join(f"{AUDIENCE}.{scope}" for scope in scopes),
        }
        return self.sign(_without_none(defaults | claims), **(header or {}))


class Provider:
    """Serves a discovery document and a JWKS on a loopback port. Use it as a context manager.

    `keys` holds the published `Key`s or raw JWKs, and `requests` the paths that were requested. Set `status`
    to make requests fail, and clear the event `responding` to make them hang. Without an `authority`, it
    serves plain HTTP. `handshakes` has the SNI name, cipher suite and resumption of each connection."""

    def __init__(self, authority, *keys, port=0, **certificate):
        self.authority, self.keys = authority, list(keys) or [Key()]
        self.requests, self.status, self.responding = [], 200, threading.Event()
        self.responding.set()
        self.discovery = {}  # overrides fields of the discovery document
        self._server = _Server(("127.0.0.1", port), functools.partial(_Handler, self))
        self.issuer = f"{'https' if authority else 'http'}://localhost:{self._server.server_port}"
        self.jwks_uri = f"{self.issuer}/jwks"
        self.handshakes = self._server.handshakes = []
        self._server.tls = tls = authority and ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        if tls:
            tls.load_cert_chain(
                *authority.issue(f"provider-{uuid.uuid4().hex}", "/CN=localhost", **certificate)
            )
            tls.sni_callback = lambda connection, name, _: setattr(connection, "sni", name)

    def __enter__(self):
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.responding.set()
        self._server.shutdown()
        self._server.server_close()

    @property
    def fetches(self):
        """The number of requests for the JWKS."""
        return self.requests.count("/jwks")

    def token(self, *scopes, **options):
        """A token that is signed with the first key. See `Key.token`."""
        return self.keys[0].token(*scopes, **({"iss": self.issuer} | options))

    def settings(self):
        """The lines of rabbitmq.conf that make a broker trust this provider. They do not set the chain."""
        return (
            f"auth_oauth2.resource_server_id = {AUDIENCE}\n"
            f"auth_oauth2.issuer = {self.issuer}\n"
            f"auth_oauth2.https.cacertfile = {self.authority.path}\n"
        )

    def document(self, path):
        """The JSON document at a path, or None."""
        if path == "/jwks":
            return {"keys": [key.jwk() if isinstance(key, Key) else key for key in self.keys]}
        if "/.well-known/" in path:
            return {
                "issuer": self.issuer,
                "jwks_uri": self.jwks_uri,
                "authorization_endpoint": f"{self.issuer}/authorize",
                "token_endpoint": f"{self.issuer}/token",
            } | self.discovery
        return None


class _Server(ThreadingHTTPServer):
    def finish_request(self, request, client_address):
        if not self.tls:
            super().finish_request(request, client_address)
            return
        # The handshake runs in the request's thread, so that a slow client does not block others.
        try:
            with self.tls.wrap_socket(request, server_side=True) as secured:
                sni = getattr(secured, "sni", None)
                self.handshakes.append((sni, secured.cipher()[0], secured.session_reused))
                super().finish_request(secured, client_address)
        except OSError:
            pass  # the broker rejected the certificate or gave up waiting


class _Handler(BaseHTTPRequestHandler):
    def __init__(self, provider, *arguments):
        self.provider = provider
        super().__init__(*arguments)

    def do_GET(self):
        self.provider.requests.append(self.path)
        self.provider.responding.wait()
        document = self.provider.document(self.path)
        body = json.dumps(document).encode()
        self.send_response(404 if document is None else self.provider.status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def _without_none(fields):
    return {name: value for name, value in fields.items() if value is not None}
