"""Generates docs/rabbitmq/compatibility.md from the notable entries in the list of accepted differences."""

from pathlib import Path

from . import accepted

PATH = Path(__file__).resolve().parents[3] / "docs/rabbitmq/compatibility.md"
TEMPLATE = Path(__file__).with_name("compatibility.md.in")
SECTIONS = (
    "Not supported", "Queues", "Policies", "Exchanges", "Publishing", "Delivery", "Dead letters", "Streams",
    "Reported version", "AMQP 0-9-1 errors", "AMQP 1.0", "MQTT", "STOMP", "Protocol conversions", "HTTP API",
    "Commands", "Metrics", "Deployment",
)  # fmt: skip


def render() -> str:
    rows: dict[str, list[str]] = {section: [] for section in SECTIONS}
    for entry in accepted.everything():
        section_rows = rows[entry.section]  # Fails for an unknown section, even if the entry is not notable.
        if entry.is_notable:
            section_rows.append(f"| {cell(entry.text)} | {cell(entry.reason)} |")
    tables = (
        "\n".join([f"### {section}", "", "| Difference | Reason |", "| --- | --- |", *lines])
        for section, lines in rows.items()
        if lines
    )
    return TEMPLATE.read_text().replace("{differences}", "\n\n".join(tables))


def cell(text: str) -> str:
    return " ".join(text.split()).replace("|", r"\|")
