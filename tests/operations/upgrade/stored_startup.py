"""The state that a node keeps about its configuration and imports: stored in a node, and checked by a later
build. Both steps restart the node."""

import json
import time
from collections.abc import Iterator
from pathlib import Path

from kit.cluster import Node
from kit.http import http
from kit.wait import eventually

from . import stored, surface
from .stored import Finding

# A new node adopts the cookie as its cluster secret. An existing node uses it only if it has adopted it.
COOKIE = {"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-setcookie upgrade-fixture"}
# Equivalent to the default, but distinguishable from it.
DEFAULT_PERMISSION = "^.*$"
FIRST_START = COOKIE | {
    "WARREN_DEFAULT_USER_SYNC": "true",
    "WARREN_DEFAULT_PERMISSIONS_CONFIGURE": DEFAULT_PERMISSION,
}
DEFINITIONS = {"queues": [{"vhost": "/", "name": "loaded", "durable": True}]}
# Fingerprints of definitions that the migration in `stored_links` has imported.
IMPORTED = ["0123456789abcdef", "fedcba9876543210"]


def restart(node: Node, variables: dict[str, str]) -> None:
    original = node.variables
    node.variables = original | variables
    node.restart(*node.options)
    node.variables = original


def restart_with_definitions(node: Node) -> None:
    file = node.directory / "definitions.json"
    file.write_text(json.dumps(DEFINITIONS))
    restart(node, {"WARREN_LOAD_DEFINITIONS": str(file), "WARREN_LOAD_DEFINITIONS_SKIP_IF_UNCHANGED": "true"})
    # The node accepts clients only after the import.
    eventually(lambda: stored.connect(node), "the node accepts clients").close()


def fill(node: Node) -> None:
    """The node must have been created with `FIRST_START`."""
    eventually((node.data_path / "default-user").exists, "the default user is recorded")
    status, response = http(node, "POST", "/warren/migration", {"imported": IMPORTED})
    assert status == 204, response
    restart_with_definitions(node)
    assert http(node, "DELETE", "/queues/%2F/loaded")[0] == 204


def inspect(node: Node) -> Iterator[Finding]:
    _, permissions = http(node, "GET", "/permissions/%2F/guest")
    yield "default permissions", permissions.get("configure") == DEFAULT_PERMISSION, permissions
    _, migration = http(node, "GET", "/warren/migration?imported=true")
    yield "imported definitions of a migration", migration.get("imported") == IMPORTED, migration
    yield "adopted cookie", uses_cookie(node.cluster.binary, node.data_path), None

    restart_with_definitions(node)
    status, _ = http(node, "GET", "/queues/%2F/loaded")
    yield "unchanged definitions are not imported again", status == 404, status

    # Without the record of the previous default user, the node would only record this one.
    restart(
        node,
        {"WARREN_DEFAULT_USER_SYNC": "true", "WARREN_DEFAULT_USER": "next", "WARREN_DEFAULT_PASSWORD": "pw"},
    )
    deadline = time.monotonic() + stored.PATIENCE_S
    while (status := http(node, "GET", "/users/next")[0]) != 200 and time.monotonic() < deadline:
        time.sleep(0.1)
    yield "a changed default user is applied", status == 200, status


def uses_cookie(binary: Path, data_path: Path) -> bool:
    settings = surface.run(binary, "server", "--check-config", "--data-dir", str(data_path), variables=COOKIE)
    (line,) = [line for line in settings.splitlines() if line.startswith("cluster_secret = ")]
    return all(name in line for name in COOKIE)
