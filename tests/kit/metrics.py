"""Reads a node's Prometheus pages."""

import re
import urllib.request

SAMPLE = re.compile(r"^(\w+)(?:\{(.*)\})? (\S+)$", re.MULTILINE)
LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')


def parse(page: str) -> list[tuple[str, dict[str, str], float]]:
    """The name, labels and value of each sample. Fails on a duplicate series, which Prometheus drops."""
    samples, seen = [], set()
    for name, labels, value in SAMPLE.findall(page):
        assert (name, labels) not in seen, f"duplicate series {name}{{{labels}}}"
        seen.add((name, labels))
        samples.append((name, dict(LABEL.findall(labels)), float(value)))
    return samples


def fetch(node, path):
    with urllib.request.urlopen(f"http://127.0.0.1:{node.metrics_port}{path}", timeout=60) as response:
        return response.read().decode()


def total(node, metric, path="/metrics", **labels):
    """The sum of the series that have these labels, or None if there is none."""
    samples = parse(fetch(node, path))
    found = [value for name, own, value in samples if name == metric and labels.items() <= own.items()]
    return sum(found) if found else None
