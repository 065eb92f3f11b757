"""Makes the runs of each case, with the contenders in turn, and saves them."""

import json
import traceback
from dataclasses import dataclass
from pathlib import Path

from .brokers.broker import Contender
from .brokers.pool import Pool
from .case import Case, Figures, Run, progress


@dataclass(frozen=True)
class Plan:
    contenders: list[Contender]
    # These two replace the values of each case.
    runs: int | None = None
    seconds: float | None = None
    scale: float = 1
    # A case that fails on this contender continues without it.
    optional: Contender | None = None
    # Keeps the saved rounds of a repetition apart from the first ones.
    label: str = ""

    def contenders_of(self, case: Case) -> list[Contender]:
        return [one for one in self.contenders if one.kind in case.brokers]

    def rounds_of(self, case: Case) -> range:
        return range(self.runs or case.runs)

    def seconds_of(self, case: Case) -> float:
        return self.seconds or case.seconds


class Results:
    """Finished rounds, also in a file if there is a directory.

    A round has one run of each contender. It is reused only for the same binaries and options, because
    ratios compare runs that followed each other."""

    def __init__(self, plan: Plan, directory: Path | None) -> None:
        self.plan, self.path = plan, directory / "rounds.jsonl" if directory else None
        self.rounds: dict[str, dict[str, Figures]] = {}
        if self.path:
            self.path.parent.mkdir(parents=True, exist_ok=True)
            self.path.touch()
            lines = map(json.loads, self.path.read_text().splitlines())
            self.rounds = {line["round"]: line["runs"] for line in lines}

    def key(self, case: Case, number: int) -> str:
        contenders = " ".join(f"{one.name}{one.digest}" for one in self.plan.contenders_of(case))
        options = f"{self.plan.seconds_of(case):g}s x{self.plan.scale:g}"
        return f"{case.name} {self.plan.label}{number} {options} {contenders}"

    def has(self, case: Case, number: int) -> bool:
        return self.key(case, number) in self.rounds

    def save(self, case: Case, number: int, runs: dict[str, Figures]) -> None:
        self.rounds[self.key(case, number)] = runs
        if self.path:
            with self.path.open("a") as file:
                print(json.dumps({"round": self.key(case, number), "runs": runs}), file=file)

    def runs(self, case: Case, contender: Contender) -> list[Figures]:
        rounds = (self.rounds.get(self.key(case, number), {}) for number in self.plan.rounds_of(case))
        return [runs[contender.name] for runs in rounds if contender.name in runs]


def run_cases(cases: list[Case], plan: Plan, pool: Pool, results: Results) -> list[str]:
    """Continues with the next case after a failure, and returns the failures."""
    failures = []
    for case in cases:
        try:
            contenders = plan.contenders_of(case)
            for number in plan.rounds_of(case):
                if not results.has(case, number):
                    results.save(case, number, run_round(case, number, contenders, plan, pool))
                contenders = [one for one in contenders if len(results.runs(case, one)) > number]
        except Exception as error:
            traceback.print_exc()
            failures.append(f"{case.name} failed: {error}")
            # A shared cluster may be left with queues or dead nodes.
            pool.close()
    return failures


def run_round(
    case: Case, number: int, contenders: list[Contender], plan: Plan, pool: Pool
) -> dict[str, Figures]:
    runs = {}
    # The order A B B A cancels a steady drift of the machine's speed.
    for contender in reversed(contenders) if number % 2 else contenders:
        progress(f"{case.name}: {contender.name}, run {number + 1} of {len(plan.rounds_of(case))}")
        try:
            runs[contender.name] = case.measure(
                Run(contender, pool, number, plan.seconds_of(case), plan.scale)
            )
        except Exception as error:
            if contender != plan.optional:
                raise
            progress(f"{case.name}: {contender.name} cannot run it: {error!r}")
            pool.close()
    return runs
