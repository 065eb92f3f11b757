"""libfaketime, which gives a node a wrong clock."""

from pathlib import Path

import pytest

# Debian, Fedora and Arch Linux install it in different folders.
PATTERNS = ("lib/*/faketime/libfaketimeMT.so.1", "lib*/faketime/libfaketimeMT.so.1")
LIBRARY = next((path for pattern in PATTERNS for path in Path("/usr").glob(pattern)), None)


class Clock:
    """Moves the wall clock and the monotonic clock of some nodes forward. Create it before they start.

    A test sets timers that no slow machine reaches, and then calls `advance`. Heartbeats must be off."""

    def __init__(self, *nodes, speed=1):
        if LIBRARY is None:
            pytest.skip("needs libfaketime")
        self.path, self.offset_s, self.speed = nodes[0].directory / "clock", 0, speed
        self.advance(0)
        for node in nodes:
            node.variables |= {
                "LD_PRELOAD": str(LIBRARY),
                "FAKETIME_TIMESTAMP_FILE": str(self.path),
                "FAKETIME_NO_CACHE": "1",
                "FAKETIME_FORCE_MONOTONIC_FIX": "0",
                "NO_FAKE_STAT": "1",
            }

    def advance(self, seconds):
        """The nodes see the new time at once, and run their timers soon afterwards."""
        self.offset_s += seconds
        new = self.path.with_suffix(".new")
        new.write_text(f"+{self.offset_s} x{self.speed}\n")
        new.replace(self.path)
