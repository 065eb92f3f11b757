"""The results, logs and packaged files of one commit, in a directory of the cache."""

import dataclasses
import hashlib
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
    """`package` is the digest of the packaged files that were tested, if any."""

    status: Status
    reason: str = ""
    seconds: float = 0
    package: str = ""


class State:
    def __init__(self, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.directory = directory
        self.binary, self.deb = directory / "warren", directory / "warren.deb"

    def log(self, part: Part) -> Path:
        return self.directory / f"{part.name}.log"

    def result(self, part: Part) -> Result:
        path = self.directory / f"{part.name}.json"
        if not path.exists():
            return Result(Status.NOT_RUN)
        fields = json.loads(path.read_text())
        result = Result(**fields | {"status": Status(fields["status"])})
        if result.package and result.package != self.package_digest():
            return Result(Status.NOT_RUN, "the packages have changed since it ran")
        return result

    def record(self, part: Part, result: Result) -> None:
        temporary = self.directory / f"{part.name}.tmp"
        temporary.write_text(json.dumps(dataclasses.asdict(result)))
        temporary.replace(temporary.with_suffix(".json"))

    def package_digest(self) -> str:
        """Empty if there are no packaged files."""
        if not (self.binary.exists() and self.deb.exists()):
            return ""
        return hashlib.sha256(self.binary.read_bytes() + self.deb.read_bytes()).hexdigest()

    def drop_package(self) -> None:
        self.binary.unlink(missing_ok=True)
        self.deb.unlink(missing_ok=True)

    def keep_package(self, root: Path) -> None:
        """Copies this machine's binary and Debian package from dist/, which another commit may overwrite."""
        version = tomllib.loads((root / "Cargo.toml").read_text())["workspace"]["package"]["version"]
        name = f"warren-{version}-{platform.machine()}-linux"
        with tarfile.open(root / f"dist/{name}.tar.gz") as archive:
            binary = archive.extractfile(f"{name}/bin/warren")
            assert binary, "bin/warren is not a file"
            self.binary.write_bytes(binary.read())
        self.binary.chmod(0o755)
        shutil.copy(root / f"dist/warren_{version}_{ARCHITECTURE}.deb", self.deb)
