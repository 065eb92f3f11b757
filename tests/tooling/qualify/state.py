"""The results, logs and packaged files of one release's qualification, in a directory of the cache."""

import dataclasses
import json
import platform
import shutil
import tarfile
import tomllib
from pathlib import Path

from .parts import ARCHITECTURE, Part
from .verdict import Status


@dataclasses.dataclass(frozen=True)
class Result:
    """The last run of a part. `passed_on` is the commit of its last pass, which may be an earlier run."""

    status: Status
    reason: str = ""
    seconds: float = 0
    passed_on: str = ""


class State:
    def __init__(self, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.directory = directory
        self.binary, self.deb = directory / "warren", directory / "warren.deb"
        self._package_commit = directory / "package.commit"

    def log(self, part: Part) -> Path:
        return self.directory / f"{part.name}.log"

    def result(self, part: Part) -> Result:
        path = self.directory / f"{part.name}.json"
        if not path.exists():
            return Result(Status.NOT_RUN)
        fields = json.loads(path.read_text())
        return Result(**fields | {"status": Status(fields["status"])})

    def record(self, part: Part, result: Result) -> None:
        temporary = self.directory / f"{part.name}.tmp"
        temporary.write_text(json.dumps(dataclasses.asdict(result)))
        temporary.replace(temporary.with_suffix(".json"))

    def has_package_of(self, commit: str) -> bool:
        return self._package_commit.exists() and self._package_commit.read_text() == commit

    def drop_package(self) -> None:
        for path in (self._package_commit, self.binary, self.deb):
            path.unlink(missing_ok=True)

    def keep_package(self, root: Path, commit: str) -> None:
        """Copies this machine's binary and Debian package from dist/, which another commit may overwrite."""
        version = tomllib.loads((root / "Cargo.toml").read_text())["workspace"]["package"]["version"]
        name = f"warren-{version}-{platform.machine()}-linux"
        with tarfile.open(root / f"dist/{name}.tar.gz") as archive:
            binary = archive.extractfile(f"{name}/bin/warren")
            assert binary, "bin/warren is not a file"
            self.binary.write_bytes(binary.read())
        self.binary.chmod(0o755)
        shutil.copy(root / f"dist/warren_{version}_{ARCHITECTURE}.deb", self.deb)
        self._package_commit.write_text(commit)
