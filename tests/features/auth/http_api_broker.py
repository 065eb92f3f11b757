"""Nodes for the tests of the HTTP API. Their chain is OAuth 2.0, internal, and the cached HTTP backend."""

import contextlib
import uuid
from types import SimpleNamespace

from kit.auth_server import AuthServer
from kit.certificates import Authority
from kit.cluster import Cluster
from kit.faketime import Clock
from kit.http import http
from kit.tokens import Provider

PASSWORD = "directory-password"
# A node gives the HTTP API one in 32 of its file descriptors.
FILES_MAX, HTTP_SLOTS = 1024, 32
SETTINGS = """
auth_backends.1 = oauth2
auth_backends.2 = internal
auth_backends.3 = cache
auth_cache.cached_backend = http
auth_cache.cache_ttl = 600000
auth_http.request_timeout = 600000
"""


def unique(prefix):
    return f"{prefix}-{uuid.uuid4().hex[:8]}"


def team_rules(path, parameters):
    """Allows the vhost `team`, and names and routing keys that start with `own`."""
    names = [parameters.get(key, "own") for key in ("name", "routing_key")]
    return (
        "allow" if parameters["vhost"] == "team" and all(name.startswith("own") for name in names) else "deny"
    )


@contextlib.contextmanager
def external_cluster(binary, directory, size=1, settings="", is_clocked=False):
    """Running nodes with the vhost `team`, their token provider and their HTTP backend's service."""
    with Provider(Authority(directory)) as provider, AuthServer() as service:
        for name, tags in [("guest", "management"), ("dev", "management"), ("root", "administrator")]:
            service.add_user(name, PASSWORD, tags, team_rules)
        conf, cluster = directory / "rabbitmq.conf", Cluster(binary, directory, size)
        conf.write_text(f"{SETTINGS}{provider.settings()}{service.settings()}{settings}\n")
        for node in cluster.nodes:
            node.options += ["--config", str(conf), "--shards", "1", "--metrics-login", "objects"]
            node.files_max = FILES_MAX
        clock = Clock(*cluster.nodes) if is_clocked else None
        with cluster:
            headers = {"Authorization": f"Bearer {provider.token('tag:administrator')}"}
            permissions = {"configure": ".*", "write": ".*", "read": ".*"}
            for path, body in [("/vhosts/team", {}), ("/permissions/team/guest", permissions)]:
                assert http(cluster.nodes[0], "PUT", path, body, headers=headers)[0] == 201
            yield SimpleNamespace(nodes=cluster.nodes, provider=provider, service=service, clock=clock)
