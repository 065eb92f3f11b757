"""The accepted differences from RabbitMQ. The notable ones generate docs/rabbitmq/compatibility.md.

Each file defines `ACCEPTED`. A file that is named after a part applies to that part's differences only.
"""

import importlib
import pkgutil
import re
from collections.abc import Callable
from dataclasses import dataclass

from ..difference import Difference, as_text


@dataclass(frozen=True)
class Match:
    """Regular expressions that must each match in full. A value that is not a string is matched as JSON."""

    where: str
    rabbitmq: str = ".*"
    warren: str = ".*"
    case: str = ".*"
    when: Callable[[Difference], bool] | None = None

    def accepts(self, found: Difference) -> bool:
        pairs = zip(
            (self.where, self.case, self.rabbitmq, self.warren),
            (found.where, found.case, found.rabbitmq, found.warren),
            strict=True,
        )
        matches = all(re.fullmatch(pattern, as_text(value), re.DOTALL) for pattern, value in pairs)
        return matches and (self.when is None or self.when(found))


class Accepted:
    """A difference and its reason. Without a `Match`, it documents a difference that no case observes."""

    def __init__(self, section: str, text: str, reason: str, *matches: Match) -> None:
        self.section, self.text, self.reason, self.matches = section, text, reason, matches
        self.is_notable = False

    def notable(self) -> "Accepted":
        """Lists this difference on the page, because users are likely to meet it."""
        self.is_notable = True
        return self

    def accepts(self, found: Difference) -> bool:
        return any(match.accepts(found) for match in self.matches)


def files() -> list[str]:
    return sorted(module.name for module in pkgutil.iter_modules(__path__))


def of_part(name: str) -> list[Accepted]:
    return list(importlib.import_module(f"{__name__}.{name}").ACCEPTED) if name in files() else []


def everything() -> list[Accepted]:
    return [entry for name in sorted(files(), key=lambda name: name != "general") for entry in of_part(name)]
