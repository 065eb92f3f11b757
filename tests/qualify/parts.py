"""The parts of a qualification, in the order in which they run."""

import os
import platform
from dataclasses import dataclass

# Only this machine's packages can be tested here.
ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())
PYTEST_PASSED = r"\b\d+ passed\b"


@dataclass(frozen=True)
class Command:
    """`line` runs in a shell, in the repository. It passes only if its output matches `evidence`."""

    line: str
    evidence: str = ""


@dataclass(frozen=True)
class Part:
    """With `uses_package`, WARREN_BIN is the packaged binary, and WARREN_DEB the Debian package."""

    name: str
    commands: tuple[Command, ...]
    uses_package: bool = True
    on_request: bool = False


def chaos(arguments: str, count: str = r"[1-9]\d*") -> Command:
    line = f'WARREN_OLD_BIN="$WARREN_PREVIOUS_BIN" ./warren.sh chaos {arguments}'.strip()
    return Command(line, rf"^{count} kept every promise, 0 did not")


PACKAGE = Part(
    "package", (Command(f"./warren.sh package {ARCHITECTURE}", PYTEST_PASSED),), uses_package=False
)
PREVIOUS_RELEASE = Command('tests/upgrade/release.sh "$PREVIOUS_RELEASE"')
# A chaos scenario needs about a quarter of a core. Half of the machine is left for the peaks.
CORES = len(os.sched_getaffinity(0))

ALL = (
    PACKAGE,
    Part("systemd", (Command('tests/package/systemd.sh "$WARREN_DEB"'),)),
    Part(
        "upgrade",
        (
            PREVIOUS_RELEASE,
            Command("tests/upgrade/release.sh 9bc9bb5"),
            Command("./warren.sh suite tests/upgrade", PYTEST_PASSED),
            chaos("upgrade upgrade-and-back", "2"),
        ),
    ),
    Part("compare", (Command("./warren.sh compare", PYTEST_PASSED),)),
    Part("kubernetes", (Command("./warren.sh kubernetes", PYTEST_PASSED),)),
    Part("overload", (Command("./warren.sh overload --full", PYTEST_PASSED),)),
    Part("chaos", (PREVIOUS_RELEASE, chaos(f"--jobs {2 * CORES}"))),
    # With random seeds, a rerun of these two could pass without the fix for a failed one.
    Part(
        "fuzz",
        (Command("./warren.sh fuzz --seed 1 --seconds 600", r"^\S+: [1-9]\d* rounds"),),
        uses_package=False,
    ),
    Part(
        "simulation",
        (Command("./warren.sh simulate --seed 1 --seeds 2000", r"^2000 seeds from .*: nothing found$"),),
        uses_package=False,
    ),
    Part("soak", (Command("./warren.sh soak", r"^soak passed$"),)),
    Part(
        "narrow-link",
        (chaos(f"narrow-link --seed 1 --rounds 100 --timed-jobs {CORES}", "100"),),
        on_request=True,
    ),
)
