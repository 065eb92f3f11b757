"""Reads a guide as a list of steps, and runs them.

- An `sh` block runs on one.example, or on the hosts that a comment in its first line names:
  `# On two.example`, or `# On each host` for the first three. With `in turn`, they run one after the other.
- A `text` block after it is part of its output. `...` stands for any text. If it has a line that starts with
  `error:`, the command must fail.
- Another block whose first line is `# FILE` or `# FILE, on HOST` is saved under that name.
"""

import re
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from kit import listings
from kit.cluster import ROOT
from kit.wait import eventually

PATHS = {path.stem: path for path in (ROOT / "docs").glob("*/*.md") if path.parent.name != "design"}
ORDER = (
    "install", "cluster", "tls", "users", "limits", "policies", "retries", "undo", "prometheus", "backups",
    "restart", "cannot-connect", "growing-queue", "missing-messages", "blocked-publishers", "logs", "secrets",
    "addresses", "nodes",
)  # fmt: skip
# A second tour, on other hosts and under load.
GROWTH = ("install", "cluster", "replicas")
# These only read, and show a change after a moment, so a reader would repeat them.
POLLED = re.compile(
    r"warren (doctor|timeline|status|limits usage|find|browse|history list|(queues|nodes)( -|$))"
    r"|promtool query|journalctl|rabbitmqctl list_|openssl s_client"
)
# Even their small numbers differ from run to run.
VARYING = re.compile(r"warren (doctor|nodes re|shards replicas|backup|queues undelete)")


@dataclass
class Step:
    page: str
    hosts: list
    script: str
    expected: str | None = None

    def __str__(self):
        return f"{self.page}.md, on {', '.join(self.hosts)}:\n{self.script}"

    def accepts(self, status, output):
        expected = self.expected or ""
        is_error = bool(re.search(r"^error:", expected, re.MULTILINE))
        # doctor exits with 1 for any problem, such as a low open file limit, and grep without a match.
        may_fail = self.last_command().startswith("warren doctor") or "| grep" in self.last_command()
        if (status != 0) != is_error and not may_fail:
            return False
        parts = (re.escape(self._normalize(part)) for part in expected.split("..."))
        return bool(re.search(".*".join(parts), self._normalize(output)))

    def last_command(self):
        return re.sub(r"(\\|\|)\n", lambda found: found[1].strip("\\"), self.script).splitlines()[-1]

    def _normalize(self, text):
        text = re.sub(r"\d{4}-\d\d-\d\dT[\d:.]+Z|\d+\.\d+(\.\d+)?\b|\d{4,}", "0", text)
        if VARYING.search(self.script):
            text = re.sub(r"\d+", "0", text)
        if self.last_command().startswith("warren queues"):
            text = re.sub(r"warren@\w+([ \t]+\d+)?", "leader", text)
        if self.last_command() == "warren nodes":
            # Any node may lead the metadata group, and leaders are balanced slowly.
            text = re.sub(r"\b(leader|voter|follower)\b( +- +\d+ +\d+) +\d+", r"role\2", text)
        return " ".join(text.split())


def steps(page):
    found = listings.blocks(PATHS[page])
    for (language, body), (following, text) in zip(found, [*found[1:], ("", "")], strict=True):
        first = body.partition("\n")[0]
        hosts = re.findall(r"(\w+)\.example", first) if first.startswith("# ") else []
        hosts = ["one", "two", "three"] if first.startswith("# On each host") else hosts or ["one"]
        if language == "sh":
            yield Step(page, hosts, body, text if following == "text" else None)
        elif file := re.fullmatch(r"# (\S+\.\w+)(, on .*)?", first):
            yield Step(page, hosts, f"cat >{file[1]} <<'END OF FILE'\n{body}END OF FILE\n")


class Reader:
    """Has a shell on each host, whose exported variables last until the end of the page."""

    def __init__(self, lab, patience_s):
        self._lab, self._patience_s, self._exports = lab, patience_s, {}

    def perform(self, step):
        """Returns the exit status and the output on each host."""
        with ThreadPoolExecutor(
            1 if "in turn" in step.script.partition("\n")[0] else len(step.hosts)
        ) as pool:
            return list(pool.map(lambda host: self._perform_on(host, step), step.hosts))

    def _perform_on(self, host, step):
        exports = self._exports.get((step.page, host), "")
        changes = re.findall(r"^(?:export|unset) .*\n", step.script, re.MULTILINE)
        self._exports[step.page, host] = exports + "".join(changes)
        run = self._lab.hosts[host].run
        result = run(exports + step.script)

        def repeat():
            nonlocal result
            result = run(exports + step.last_command())
            return step.accepts(*result)

        if not step.accepts(*result) and POLLED.match(step.last_command()):
            try:
                eventually(repeat, "the output matches", self._patience_s, every_s=0.5)
            except AssertionError:
                return result
        return result
