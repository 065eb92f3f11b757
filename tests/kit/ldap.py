"""An OpenLDAP server on loopback, a proxy that injects faults, and brokers that log in through them.

With `RABBITMQ_LDAP=AMQP_PORT,HTTP_PORT,PROGRAM` the tests run against RabbitMQ on this host. PROGRAM is
called with the path of a rabbitmq.conf, and must make RabbitMQ use its settings.
"""

import contextlib
import os
import socket
import subprocess
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from . import amqp
from .certificates import Authority
from .cluster import Cluster, _die_with_parent, free_port
from .http import http
from .wait import eventually

RABBITMQ = os.environ.get("RABBITMQ_LDAP")
UNPACKED = Path(os.environ.get("WARREN_CACHE", Path.home() / ".cache/warren")) / "slapd"
ROOT = UNPACKED if UNPACKED.is_dir() else Path("/")
BASE = "dc=example,dc=com"
PEOPLE, GROUPS = f"ou=people,{BASE}", f"ou=groups,{BASE}"
SERVICE = f"cn=service,{BASE}"


def not_on_rabbitmq(reason):
    return pytest.mark.skipif(bool(RABBITMQ), reason=reason)


def password(user):
    return f"password-of-{user.encode().hex()}"


def _unit(name, parent=BASE):
    return f"dn: ou={name},{parent}\nobjectClass: organizationalUnit\n"


def _person(uid, parent=PEOPLE, extra=""):
    escaped = uid.replace(",", "\\,")
    return (
        f"dn: uid={escaped},{parent}\nobjectClass: inetOrgPerson\ncn: {uid}\nsn: {uid}\n"
        f"userPassword: {password(uid)}\n{extra}"
    )


def _group(name, *members, kind="groupOfNames", attribute="member"):
    dns = (f"cn={one[1:]},{GROUPS}" if one[0] == "@" else f"uid={one},{PEOPLE}" for one in members)
    return f"dn: cn={name},{GROUPS}\nobjectClass: {kind}\n" + "".join(f"{attribute}: {dn}\n" for dn in dns)


ENTRIES = [
    f"dn: {BASE}\nobjectClass: domain\n",
    f"dn: {SERVICE}\nobjectClass: person\nsn: service\nuserPassword: {password('service')}\n",
    _unit("people"),
    _unit("groups"),
    _unit("x", PEOPLE),
    _person("alice", extra="mail: alice@example.com\n"),
    _person("bob", extra="mail: bob@example.com\ndescription: ^reports-\ndescription: ^audit-\n"),
    _person("carol", extra="mail: carol@example.com\n"),
    _person("dave", extra="mail: shared@example.com\n"),
    _person("erin", extra="mail: shared@example.com\n"),
    _person("b.b"),
    _person("Doe, Jo (ops)*"),
    _person("a", f"ou=x,{PEOPLE}", "mail: a@example.com\n"),
    _group("admins", "alice"),
    _group("vhost-sales", "alice", "Doe\\, Jo (ops)*"),
    _group("monitors", "bob", kind="groupOfUniqueNames", attribute="uniqueMember"),
    # carol is in team, which is in a cycle with department, which is in company.
    _group("team", "carol", "@department"),
    _group("department", "@team"),
    _group("company", "@department"),
    _group("board", "alice"),
]


class Slapd:
    """Serves ENTRIES on `port` (plain and StartTLS) and `tls_port`. Reading them needs a bind."""

    def __init__(self, directory):
        if not (ROOT / "usr/sbin/slapd").exists():
            pytest.skip("slapd is missing: `./warren.sh test` downloads it")
        self.directory, self.port, self.tls_port = directory, free_port(), free_port()
        self.authority = Authority(directory)
        certificate, key = self.authority.issue("slapd", "/CN=localhost", san="DNS:localhost")
        folder = next(ROOT.glob("etc/*ldap/schema"))
        schemas = "".join(f"include {folder}/{name}.schema\n" for name in ("core", "cosine", "inetorgperson"))
        # Some systems link the backend statically.
        backends = sorted(ROOT.glob("usr/lib*/*ldap/back_mdb.so"))
        module = f"modulepath {backends[0].parent}\nmoduleload back_mdb\n" if backends else ""
        # Like Active Directory, the server accepts a bind with an empty password, as anonymous.
        (directory / "slapd.conf").write_text(
            f"{schemas}{module}allow bind_anon_dn\n"
            f"TLSCertificateFile {certificate}\nTLSCertificateKeyFile {key}\n"
            f"database mdb\nsuffix {BASE}\ndirectory {directory}\ndbnosync\n"
            "access to attrs=userPassword by * auth\naccess to * by users read by * auth\n"
        )

    def __enter__(self):
        environment = os.environ | {"LD_LIBRARY_PATH": ":".join(map(str, ROOT.glob("usr/lib/*-linux-*")))}
        slapd, config = ROOT / "usr/sbin/slapd", self.directory / "slapd.conf"
        load = [slapd, "-T", "add", "-f", config]
        subprocess.run(load, input="\n".join(ENTRIES), text=True, env=environment, check=True)
        urls = f"ldap://127.0.0.1:{self.port} ldaps://127.0.0.1:{self.tls_port}"
        with open(self.directory / "slapd.log", "wb") as log:
            self.process = subprocess.Popen(
                [slapd, "-f", config, "-h", urls, "-d", "stats"],
                env=environment,
                stderr=log,
                preexec_fn=_die_with_parent,
            )
        eventually(lambda: "slapd starting" in self.log(), "slapd has started")
        eventually(
            lambda: socket.create_connection(("127.0.0.1", self.port)).close() is None, "slapd listens"
        )
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def log(self):
        return (self.directory / "slapd.log").read_text(errors="replace")


class Proxy:
    """Forwards to slapd, and records the requests.

    A request that contains a key of `faults` is not forwarded. The value is a function that returns the
    response, or None to let the request hang.
    """

    def __init__(self, slapd, host="127.0.0.1", port=None):
        self.target, self.port = slapd.port, port or free_port()
        self.requests, self.faults, self.injected, self.connections = [], {}, [], []
        self._listener = socket.create_server((host, self.port))

    def __enter__(self):
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, *_):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self.disconnect()

    def disconnect(self):
        for connection in self.connections:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def saw(self, text):
        return any(text.encode() in request for request in self.requests)

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                self.connections.append(client)
                server = socket.create_connection(("127.0.0.1", self.target))
                threading.Thread(target=self._requests, args=(client, server), daemon=True).start()
                threading.Thread(target=self._responses, args=(server, client), daemon=True).start()

    def _requests(self, client, server):
        with contextlib.suppress(OSError), client, server:
            while request := client.recv(65536):
                self.requests.append(request)
                fault = next((one for one in list(self.faults.items()) if one[0] in request), None)
                if fault is None:
                    server.sendall(request)
                    continue
                marker, respond = fault
                self.injected.append(marker)
                if respond:
                    client.sendall(respond(request))
            server.shutdown(socket.SHUT_RDWR)

    @staticmethod
    def _responses(server, client):
        with contextlib.suppress(OSError):
            while response := server.recv(65536):
                client.sendall(response)


def result(operation, code, diagnostic=b""):
    """A fault for `Proxy`: an LDAPResult with this tag, such as 0x61 for a bind or 0x65 for a search."""

    def respond(request):
        start = 2 + (request[1] & 0x7F if request[1] & 0x80 else 0)
        message_id = request[start : start + 2 + request[start + 1]]
        fields = bytes([0x0A, 1, code, 4, 0, 4, len(diagnostic)]) + diagnostic
        content = message_id + bytes([operation, len(fields)]) + fields
        return bytes([0x30, len(content)]) + content

    return respond


@contextlib.contextmanager
def broker(binary, directory, conf):
    """Runs a node with this rabbitmq.conf."""
    path = directory / "rabbitmq.conf"
    path.write_text(conf)
    if RABBITMQ:
        amqp_port, http_port, program = RABBITMQ.split(",")
        subprocess.run([program, path], check=True)
        yield SimpleNamespace(address=("127.0.0.1", int(amqp_port)), http_port=int(http_port))
        return
    cluster = Cluster(binary, directory / "node", 1)
    cluster.nodes[0].options = ["--config", str(path), "--shards", "1", "--log-level", "debug"]
    with cluster:
        yield cluster.nodes[0]


def log_in(node, user, secret=None, vhost="/"):
    """Returns the reply code of an AMQP login: 200, 403 for the credentials, or 530 or 541 for the vhost."""
    client = amqp.Client(*node.address)
    try:
        client.start()
        client.start_ok(user, password(user) if secret is None else secret)
        reply = client.recv()
        if reply.name == "connection.tune":
            client.send(0, "connection.tune-ok", channel_max=reply.channel_max, frame_max=reply.frame_max)
            client.send(0, "connection.open", virtual_host=vhost)
            reply = client.recv()
        return 200 if reply.name == "connection.open-ok" else reply.reply_code
    finally:
        client.abort()


def put(node, path, body=None):
    status, response = http(node, "PUT", path, body or {}, headers={"Content-Type": "application/json"})
    assert status < 300, (status, response)
