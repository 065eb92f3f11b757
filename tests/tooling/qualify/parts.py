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
    line = f'WARREN_OLD_BIN="$WARREN_PREVIOUS_BIN" ./warren.sh qualify chaos -- {arguments}'.strip()
    return Command(line, rf"^{count} kept every promise, 0 did not")


PACKAGE = Part(
    "package", (Command(f"./warren.sh package {ARCHITECTURE}", PYTEST_PASSED),), uses_package=False
)
PREVIOUS_RELEASE = Command('tests/operations/upgrade/release.sh "$PREVIOUS_RELEASE"')
# To release a deliberate trade-off, add `--accept CASE...` until PREVIOUS_RELEASE changes.
BENCHMARKS = "operations patterns protocols 'r3-*' 'one-*' 'stream-*-1KiB' backlog-500k"
# A chaos scenario needs about a quarter of a core. Half of the machine is left for the peaks.
CORES = len(os.sched_getaffinity(0))


def simulation(seeds: int, options: str = "") -> Command:
    line = f"./warren.sh qualify simulation -- --seed 1 --seeds {seeds} {options}".strip()
    return Command(line, rf"^{seeds} seeds from .*: nothing found$")


ALL = (
    # These find the most defects, and need no package. With random seeds, a rerun could pass without the fix.
    Part(
        "fuzz",
        (Command("./warren.sh qualify fuzz -- --seed 1 --seconds 600", r"^\S+: [1-9]\d* rounds"),),
        uses_package=False,
    ),
    Part("careless", (simulation(200, "--careless"),), uses_package=False),
    Part("restless", (simulation(200, "--restless"),), uses_package=False),
    Part(
        "simulation",
        (simulation(200, "--maintenance"), simulation(100, "--partitions"), simulation(2000)),
        uses_package=False,
    ),
    PACKAGE,
    Part("chaos", (PREVIOUS_RELEASE, chaos(f"--jobs {2 * CORES}"))),
    Part("overload", (Command("./warren.sh qualify overload -- --full", PYTEST_PASSED),)),
    Part("shapes", (Command("./warren.sh qualify shapes --", r"^100 shapes passed, 0 failed$"),)),
    Part("compare", (Command("./warren.sh qualify compare --", PYTEST_PASSED),)),
    Part("speed", (Command(f"./warren.sh qualify speed -- {BENCHMARKS}", r"^[1-9]\d* cases compared"),)),
    Part(
        "scale",
        (
            Command("tests/tooling/setup/install.sh python clients test all"),
            Command("tests/operations/upgrade/release.sh b1f76911"),
            Command(
                './warren.sh suite --all --full -m "slow or scale" --ignore tests/operations/upgrade',
                PYTEST_PASSED,
            ),
        ),
    ),
    Part(
        "upgrade",
        (
            PREVIOUS_RELEASE,
            Command("tests/operations/upgrade/release.sh b1f76911"),
            Command("./warren.sh suite --full tests/operations/upgrade", PYTEST_PASSED),
            chaos("upgrade upgrade-and-back", "2"),
        ),
    ),
    Part("kubernetes", (Command("./warren.sh qualify kubernetes --", PYTEST_PASSED),)),
    Part("systemd", (Command('tests/operations/package/systemd.sh "$WARREN_DEB"'),)),
    Part(
        "soak",
        # The soak's partitions need the chaos suite's tools.
        (
            Command("tests/tooling/setup/install.sh chaos"),
            Command("./warren.sh qualify soak --", r"^soak passed$"),
        ),
    ),
    Part(
        "narrow-link",
        (chaos(f"narrow-link --seed 1 --rounds 100 --timed-jobs {CORES}", "100"),),
        on_request=True,
    ),
    # This tests the archive that `./warren.sh package` has written to dist/.
    Part(
        "arm64",
        (Command("./warren.sh qualify arm64 --", PYTEST_PASSED),),
        uses_package=False,
        on_request=True,
    ),
)
