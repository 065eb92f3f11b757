"""The OpenAPI document that a node serves describes its real requests and responses."""

from urllib.parse import quote

import jsonschema
from kit import amqp10, standby
from kit.http import http

from . import single
from .routes import REQUESTS, answers
from .stored import connect, durable

# Only a fenced cluster serves this route, so it has its own test.
UNSHIPPED = "/api/standby/unshipped"
SESSIONS = "/api/connections/{name}/sessions"
# Only a cluster without credentials has this secret; see test_cluster_secret.py.
SECRET = "/api/warren/cluster-secret"


def find_path(document, path):
    """The template that matches a path. As in the server, an earlier literal segment wins."""
    segments = ("/api" + path.split("?")[0].removesuffix("/all-vhosts/")).split("/")

    def matches(template):
        parts = template.split("/")
        return len(parts) == len(segments) and all(
            part == segment or part.startswith("{") for part, segment in zip(parts, segments, strict=True)
        )

    candidates = filter(matches, document["paths"])
    return min(candidates, key=lambda template: [part.startswith("{") for part in template.split("/")])


def errors(document, content, value):
    schema = {"allOf": [content["application/json"]["schema"]], "components": document["components"]}
    found = jsonschema.exceptions.best_match(jsonschema.Draft202012Validator(schema).iter_errors(value))
    return [f"{found.json_path}: {found.message[-300:]}"] if found else []


def forbid_undocumented_fields(document):
    """The published schemas allow new fields. Here, an undocumented field is an error."""
    for schema in document["components"]["schemas"].values():
        schema.setdefault("unevaluatedProperties", False)


def test_requests_and_responses_match_the_document(binary, tmp_path):
    with single(binary, tmp_path) as cluster:
        status, document = http(cluster.nodes[0], "GET", "/warren/openapi.json")
        responses = list(answers(cluster.nodes[0]))
    assert (status, document["openapi"]) == (200, "3.1.0")
    operations = [operation for path in document["paths"].values() for operation in path.values()]
    assert len({operation["operationId"] for operation in operations}) == len(operations)
    for schema in document["components"]["schemas"].values():
        jsonschema.Draft202012Validator.check_schema(schema)
    forbid_undocumented_fields(document)

    problems, exercised = [], set()
    for (request, body), (_, status, response) in zip(REQUESTS, responses, strict=True):
        method, path = request.split(" ")
        template = find_path(document, path)
        operation = document["paths"][template][method.lower()]
        documented = operation["responses"].get(str(status) if status < 400 else "default")
        if status == 503:
            documented = operation["responses"].get("503", documented)
        found = []
        if documented is None:
            found.append(f"status {status} is not documented")
        elif "columns=" not in path and ("content" in documented or response is not None):
            found += errors(document, documented["content"], response)
        if isinstance(body, dict) and "requestBody" in operation:
            found += errors(document, operation["requestBody"]["content"], body)
        problems += [f"{request}: {problem}" for problem in found]
        if status == 200:
            exercised.add((method, template))
    assert problems == []

    readable = {("GET", path) for path, item in document["paths"].items() if "get" in item}
    unchecked = {path for _, path in readable - exercised if "/health/" not in path}
    not_json = {"/api/warren/events", "/api/config/effective"}
    assert unchecked == {"/api/session", "/api/warren/openapi.json", UNSHIPPED, SESSIONS, SECRET, *not_json}


def test_amqp10_sessions_match_the_document(binary, tmp_path):
    with single(binary, tmp_path) as cluster:
        node = cluster.nodes[0]
        document = node.http("/api/warren/openapi.json")
        http(node, "PUT", "/queues/%2F/orders", {"durable": True})
        session = amqp10.Connection(node.address).login().session()
        session.sender()
        session.receiver("/queues/orders")
        sessions = node.http(SESSIONS.format(name=quote(node.http("/api/connections")[0]["name"])))
    forbid_undocumented_fields(document)
    assert sessions[0]["incoming_links"] and sessions[0]["outgoing_links"]
    assert errors(document, document["paths"][SESSIONS]["get"]["responses"]["200"]["content"], sessions) == []


def test_responses_of_paired_clusters_match_the_document(binary, tmp_path):
    with single(binary, tmp_path / "east") as east, single(binary, tmp_path / "west") as west:
        primary, follower = east.nodes[0], west.nodes[0]
        document = primary.http("/api/warren/openapi.json")
        forbid_undocumented_fields(document)

        def checked(node, method, path, body=None):
            status, response = http(node, method, path.removeprefix("/api"), body)
            assert status == 200, response
            content = document["paths"][path][method.lower()]["responses"]["200"]["content"]
            assert errors(document, content, response) == []
            return response

        standby.pair(east, west, "--max-lag", "1h")
        assert checked(follower, "GET", "/api/standby")["last_cut"]
        assert checked(follower, "POST", "/api/standby/verify", {})["equal"]
        follower.kill()
        with connect(primary) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("orders", durable=True)
            channel.basic_publish("", "orders", b"unshipped", durable(0))
        primary.kill()
        follower.start()
        follower.wait_ready()
        checked(follower, "POST", "/api/standby/promote", {"force": True})
        primary.start()
        standby.wait_for_state(east, "fenced")
        assert len(checked(primary, "GET", UNSHIPPED)["messages"]) == 1
