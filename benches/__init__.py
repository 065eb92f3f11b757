"""Warren's benchmarks: `python3 -m benches --help`."""

import sys
from pathlib import Path

# The benchmarks start their nodes and clients with the tests' kit.
sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))
