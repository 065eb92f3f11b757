"""The artifacts that ./warren.sh package has written."""

import os
import tomllib
from pathlib import Path

import pytest
from kit.cluster import ROOT


@pytest.fixture(scope="session")
def release():
    """The current version's files in dist/, or in WARREN_DIST."""
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    dist = Path(os.environ.get("WARREN_DIST", ROOT / "dist"))
    files = sorted(dist.glob(f"warren[-_]{version}[-_]*"))
    files += sorted(dist.glob(f"warren_broker-{version.replace('-', '')}-*"))
    if not files:
        pytest.skip(f"{dist} has no release {version}: run ./warren.sh package")
    return files
