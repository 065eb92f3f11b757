"""Compares Warren with RabbitMQ's observations, and separates accepted differences from unlisted ones."""

import json
from collections import Counter
from dataclasses import replace
from typing import Any

from . import accepted, part
from .brokers import Broker
from .difference import Difference
from .part import Steps


class Comparison:
    """The results of one part."""

    def __init__(self, name: str) -> None:
        self.name, self.part, self.entries = name, part.load(name), accepted.of_part(name)
        self.cases = self.compared = self.reruns = 0
        self.matched: Counter[str] = Counter()
        self.unlisted: list[Difference] = []

    def observe(self, broker: Broker, steps: Steps, expected: Any = None) -> Any:
        # The round trip makes a live observation equal to a recorded one.
        return json.loads(json.dumps(self.part.observe(broker, steps, expected)))

    def add(self, case: str, steps: Steps, rabbitmq: Any, warren: Any) -> list[Difference]:
        """Returns the unlisted differences of a case."""
        unlisted = []
        for found in self.part.differences(steps, rabbitmq, warren):
            difference = replace(found, case=case)
            if entry := next((entry for entry in self.entries if entry.accepts(difference)), None):
                self.matched[entry.text] += 1
            else:
                unlisted.append(difference)
        self.cases += 1
        self.compared += self.part.count(warren)
        self.unlisted += unlisted
        return unlisted

    def observe_both(self, theirs: Broker, ours: Broker, case: str, steps: Steps) -> tuple[Any, Any]:
        rabbitmq = self.observe(theirs, steps)
        warren = self.observe(ours, steps, rabbitmq)
        for _ in range(self.part.rabbitmq_reruns):
            if not Comparison(self.name).add(case, steps, rabbitmq, warren):
                break
            self.reruns += 1
            rabbitmq = self.observe(theirs, steps, warren)
        return rabbitmq, warren

    def replay(self, warren: Broker, cases: dict[str, Steps], recorded: dict[str, Any]) -> None:
        for case, steps in cases.items():
            self.add(case, steps, recorded[case], self.observe(warren, steps, recorded[case]))

    def unused(self) -> list[str]:
        """The entries that no case has needed."""
        return [entry.text for entry in self.entries if entry.matches and not self.matched[entry.text]]

    def __str__(self) -> str:
        return (
            f"{self.name}: {self.cases} cases, {self.compared} {self.part.unit} compared, "
            f"{self.matched.total()} accepted differences, {len(self.unlisted)} unlisted"
        ) + (f", {self.reruns} reruns on RabbitMQ" if self.reruns else "")
