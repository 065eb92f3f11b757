"""The HTTP API: the status for each kind of user, and the fields, types and values of the responses."""

import json
import re
from collections.abc import Iterable
from typing import Any
from urllib.parse import quote

from kit.wait import eventually

from .. import workload
from ..brokers import Broker
from ..difference import ABSENT, Difference, diff
from ..part import Part, Steps
from ..workload import api, fetch
from . import normalize, requests

# Every value in these responses depends on the machine or the product.
ONLY_TYPES = re.compile(r"GET /(nodes.*|version|cluster-name)")


class HttpApi(Part):
    warren_options = ("--event-exchange=true",)

    def fixed_cases(self) -> dict[str, Steps]:
        return requests.cases()

    def observe(self, broker: Broker, steps: Steps, expected: Any) -> Any:
        lines = [line for line, *_ in steps]
        with workload.running(broker) as connections:
            if "GET /overview" in lines:
                workload.await_statistics(broker)
            if "GET /shovels" in lines:
                start_links(broker)
            names = connections | {"node": api(broker, "GET", "/overview")["node"]}
            return {step[0]: observe_request(broker, names, *step) for step in steps}

    def differences(self, steps: Steps, rabbitmq: Any, warren: Any) -> Iterable[Difference]:
        """Warren may add fields to an object, but not items to a list."""
        for one in diff(rabbitmq, warren):
            # A missing body follows from a status, which is a difference of its own.
            is_whole_body = one.warren == ABSENT and one.where.endswith((".body", ".sees"))
            if not is_whole_body and (one.rabbitmq != ABSENT or one.where.endswith("]")):
                yield one


def observe_request(broker: Broker, names: dict[str, str], line: str, body: Any, compared: str) -> Any:
    quoted = {key: quote(name, safe="") for key, name in names.items()}
    method, path = line.format(port=broker.amqp_port, **quoted).split()
    body = json.loads(json.dumps(body).replace("{node}", names["node"]))
    observed: dict[str, Any] = {}
    # The users with the fewest rights come first, while the change has not been made yet.
    for user in ("anonymous", "stranger", "watcher", "owner", "planner", "guest"):
        status, document = fetch(broker.http_port, method, "/api" + path, body, user)
        observed[user] = {"status": status}
        if status != 200 or compared == "status":
            continue
        if compared == "types" or ONLY_TYPES.fullmatch(line):
            document = normalize.types(document)
        else:
            document = normalize.values(without_names(document, names))
        if line == "GET /overview":
            # The cluster's counters include earlier cases.
            document["message_stats"] = normalize.types(document["message_stats"])
            observed[user]["queues"] = document["object_totals"]["queues"]
        if user == "guest":
            observed["body"] = document
        elif isinstance(document, dict | list):
            observed[user]["sees"] = {key: True for key in document if str(key).startswith("[")}
    if method in ("PUT", "DELETE") and compared != "status":
        observed["again"] = {"status": fetch(broker.http_port, method, "/api" + path, body)[0]}
    return observed


def without_names(document: Any, names: dict[str, str]) -> Any:
    text = json.dumps(document)
    for key, name in names.items():
        text = re.sub(f'"{re.escape(name)}(?=[" ])', f'"{{{key}}}', text)
    return json.loads(text)


def start_links(broker: Broker) -> None:
    here = "amqp:///depot"
    shovel = {"src-uri": here, "src-queue": "inbound", "dest-uri": here, "dest-queue": "outbound"}
    api(broker, "PUT", "/parameters/shovel/depot/mover", {"value": shovel})
    api(
        broker,
        "PUT",
        "/parameters/federation-upstream/depot/far",
        {"value": {"uri": here, "exchange": "amq.topic"}},
    )
    policy = {"pattern": "^parcels$", "apply-to": "exchanges", "definition": {"federation-upstream": "far"}}
    api(broker, "PUT", "/policies/depot/federate", policy)
    for path, field in ("/shovels", "state"), ("/federation-links", "status"):
        eventually(lambda: [link[field] for link in api(broker, "GET", path)] == ["running"], path, 120)


PART = HttpApi()
