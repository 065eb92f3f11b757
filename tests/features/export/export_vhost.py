"""A virtual host that runs `warren queues export` and `import`."""

import json
import subprocess

from ..history.history_vhost import Vhost

# An export of this many messages has several pages, and its import has several requests.
LONG = 300


def long_bodies(prefix="m"):
    return [f"{prefix}{number:04}".ljust(30_000, ".") for number in range(LONG)]


def parse(text):
    return [json.loads(line) for line in text.splitlines()]


def names(lines):
    """The payloads without their padding."""
    return [line["payload"].rstrip(".") for line in lines]


class ExportVhost(Vhost):
    def declare(self, name="jobs", durable=True, **arguments):
        return super().declare(name, durable, **({"history_ttl": None} | arguments))

    def start(self, *arguments):
        """Starts `warren queues ARGUMENTS` with pipes."""
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        return subprocess.Popen(self.command("queues", *arguments), **pipes)

    def pipe(self, *arguments, stdin=b""):
        return subprocess.run(
            self.command("queues", *arguments), input=stdin, capture_output=True, check=False
        )

    def export(self, queue, *options):
        """Returns the bytes of an export that must succeed."""
        done = self.pipe("export", queue, "-", *options)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def exported(self, queue, *options):
        return names(parse(self.export(queue, *options)))

    def load(self, queue, lines, *options):
        """Imports bytes. Returns the exit code, the number of messages, the line of the stop, and stderr."""
        done = self.pipe("import", queue, "-", "--output", "json", *options, stdin=lines)
        result = json.loads(done.stdout or "{}")
        assert result.get("uncertain_until_line") is None, done
        return done.returncode, result.get("imported"), result.get("stopped_at_line"), done.stderr.decode()
