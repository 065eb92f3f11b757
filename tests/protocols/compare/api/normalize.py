"""Removes from a response what varies between two runs of the same broker."""

import re
from typing import Any

# Only the type of these fields is compared.
VARYING = re.compile(
    r"""
    rate|avg|avg_rate|samples|.*_version|product_name|(original_)?cluster_name|explanation|password_hash|ok|id
    |(peer_)?port|ports|connected_at|idle_since|timestamp|(recv|send)_(oct|cnt|pend)|client_properties|credits
    |memory|reductions|garbage_collection|consumer_(capacity|utilisation)|.*_ram|churn_rates|contexts
    |exchange_types|sample_retention_policies|statistics_db_event_queue|local_connection|local_channel
    |Last\ .*|.*\ Index|Term|Machine\ Version|limit
    """,
    re.VERBOSE,
)
# The fields that identify an item of a list, in order of preference.
IDENTITIES = (
    ("source", "destination", "routing_key"),
    ("consumer_tag",),
    ("name",),
    ("user", "vhost"),
    ("protocol",),
)


def values(document: Any) -> Any:
    """Turns lists of named objects into objects, so that their order does not count."""
    if isinstance(document, dict):
        return {key: (types if VARYING.fullmatch(key) else values)(value) for key, value in document.items()}
    if not isinstance(document, list):
        return document
    named = {identity(item): values(item) for item in document}
    is_named = named and "" not in named and len(named) == len(document)
    return named if is_named else [values(item) for item in document]


def types(document: Any) -> Any:
    """Replaces values with their types. The items of a list are merged into one."""
    if isinstance(document, dict):
        return {key: types(value) for key, value in document.items()}
    if isinstance(document, list):
        objects = [types(item) for item in document if isinstance(item, dict)]
        fields = sorted(
            (field for item in objects for field in item.items()),
            key=lambda field: (len(str(field)), str(field)),
        )
        return {"*": dict(fields)} if objects else "<list>"
    return {bool: "<boolean>", int: "<number>", float: "<number>", str: "<string>"}.get(type(document))


def identity(item: Any) -> str:
    keys = next((keys for keys in IDENTITIES if isinstance(item, dict) and item.keys() >= set(keys)), ())
    return "[" + " ".join(str(item[key]) for key in keys) + "]" if keys else ""
