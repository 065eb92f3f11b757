#!/usr/bin/env python3
"""The steps of .github/workflows/release.yml.

The tag and every destination come from the variables of GitHub Actions, so a fork publishes to itself.
This script builds nothing; `./warren.sh package` does."""

import argparse
import hashlib
import io
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tomllib
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

ROOT = Path(__file__).resolve().parents[2]
CHART = ROOT / "deploy/helm/warren"
CHECKSUMS = "SHA256SUMS"
# Each architecture, with its names in `uname -m` and in npm.
ARCHITECTURES = {"amd64": ("x86_64", "x64"), "arm64": ("aarch64", "arm64")}


class ReleaseError(Exception):
    """A reason not to publish."""


@dataclass(frozen=True)
class Destination:
    """The repository that the workflow runs in, and its packages."""

    server: str
    repository: str

    @classmethod
    def from_environment(cls) -> "Destination":
        return cls(variable("GITHUB_SERVER_URL"), variable("GITHUB_REPOSITORY"))

    @property
    def host(self) -> str:
        return urlsplit(self.server).netloc

    @property
    def registry(self) -> str:
        return "ghcr.io" if self.host == "github.com" else f"containers.{self.host}"

    @property
    def image(self) -> str:
        # Registries refuse capital letters.
        return f"{self.registry}/{self.repository.lower()}"

    @property
    def charts(self) -> str:
        # Helm appends the chart's name and version, which would otherwise overwrite the image's tag.
        return f"oci://{self.image}/charts"


def variable(name: str) -> str:
    if not os.environ.get(name):
        raise ReleaseError(f"the variable {name} is not set")
    return os.environ[name]


def is_prerelease(version: str) -> bool:
    return "-" in version


def checked_version() -> str:
    """Returns the source's version, if the tag, the chart and the changelog agree with it."""
    version: str = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    tag = variable("GITHUB_REF_NAME")
    if tag != f"v{version}":
        raise ReleaseError(f"the tag {tag!r} does not match the version {version} in Cargo.toml")
    chart = (CHART / "Chart.yaml").read_text().splitlines()
    for field in ("version", "appVersion"):
        if f"{field}: {version}" not in chart:
            raise ReleaseError(f"{field} in Chart.yaml is not {version}")
    if not is_prerelease(version) and f"## {version}" not in (ROOT / "CHANGELOG.md").read_text().splitlines():
        raise ReleaseError(f"CHANGELOG.md has no heading '## {version}', or marks it as unreleased")
    return version


def checksum_line(path: Path) -> str:
    with path.open("rb") as file:
        return f"{hashlib.file_digest(file, 'sha256').hexdigest()}  {path.name}"


def verified_files(directory: Path) -> list[Path]:
    """Returns a directory's files, if they are exactly those of its SHA256SUMS."""
    listed = set((directory / CHECKSUMS).read_text().splitlines())
    files = sorted(path for path in directory.iterdir() if path.name != CHECKSUMS)
    different = {line.partition("  ")[2] for line in listed ^ set(map(checksum_line, files))}
    if different:
        raise ReleaseError(f"{directory / CHECKSUMS} does not match {', '.join(sorted(different))}")
    return files


def artifacts(build: Path, architecture: str, version: str) -> dict[str, Path]:
    """Returns a native build's files by their published names.

    `./warren.sh package` skips a file whose tool is missing, but a release must have them all."""
    machine, cpu = ARCHITECTURES[architecture]
    files = verified_files(build)

    def find(pattern: str) -> Path:
        found = [path for path in files if path.match(pattern)]
        if len(found) != 1:
            raise ReleaseError(f"{build} has {len(found)} files named {pattern}, and must have one")
        return found[0]

    patterns = (
        f"warren-{version}-{machine}-linux.tar.gz",
        f"warren-{version}-{machine}-linux-debug.tar.gz",
        f"warren_{version}_{architecture}.deb",
        f"warren-{version}-1.{machine}.rpm",
        f"warren_broker-{version.replace('-', '')}-*_{machine}.whl",
        f"warren-{version}-linux-{cpu}.tgz",
    )
    # Both builds give their image the same name. These are the names that one amd64 machine would write.
    suffix = "" if architecture == "amd64" else f"-{architecture}"
    image = {f"warren-{version}-image{suffix}.tar.gz": find(f"warren-{version}-image.tar.gz")}
    return {path.name: path for path in map(find, patterns)} | image


def write_chart(target: Path, image: str) -> None:
    """Packs the chart, with the published image as its default."""
    values, count = re.subn(
        r"(?m)^  repository: warren$", f"  repository: {image}", (CHART / "values.yaml").read_text()
    )
    if count != 1:
        raise ReleaseError("failed to find image.repository in the chart's values.yaml")
    with tarfile.open(target, "w:gz") as archive:
        for path in sorted(filter(Path.is_file, CHART.rglob("*"))):
            content = values.encode() if path == CHART / "values.yaml" else path.read_bytes()
            entry = tarfile.TarInfo(str(path.relative_to(CHART.parent)))
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))


def assemble(version: str, destination: Destination, builds: Path, dist: Path) -> None:
    """Combines the builds, and adds the multi-architecture image, the chart and the checksums."""
    files: dict[str, Path] = {}
    for architecture in ARCHITECTURES:
        files |= artifacts(builds / f"build-{architecture}", architecture, version)
    # This fails if the directory exists, because older files in it would be published too.
    dist.mkdir()
    for name, path in files.items():
        shutil.copyfile(path, dist / name)
    images = sorted(dist.glob(f"warren-{version}-image*.tar.gz"))
    run(sys.executable, ROOT / "deploy/docker/oci.py", dist / f"warren-{version}-oci.tar", *images)
    write_chart(dist / f"warren-{version}.tgz", destination.image)
    lines = [f"{checksum_line(path)}\n" for path in sorted(dist.iterdir())]
    (dist / CHECKSUMS).write_text("".join(lines))


def publish(version: str, destination: Destination, dist: Path) -> None:
    """Pushes the image and the chart. The release comes last, so a run that fails can be repeated."""
    files = verified_files(dist)
    tag = f"v{version}"
    query = ("--paginate", f"repos/{destination.repository}/releases", "--jq", ".[].tag_name")
    if tag in run("gh", "api", "--hostname", destination.host, *query).splitlines():
        raise ReleaseError(f"the release {tag} or its draft exists, so its image and chart are not replaced")

    login = (destination.registry, "--username", variable("GITHUB_ACTOR"), "--password-stdin")
    run("skopeo", "login", *login, stdin=variable("GH_TOKEN"))
    run("helm", "registry", "login", *login, stdin=variable("GH_TOKEN"))
    # There is no tag `latest`: a node that pulled it could skip a release that a rolling upgrade needs.
    image = f"docker://{destination.image}:{version}"
    run("skopeo", "copy", "--all", f"oci-archive:{dist}/warren-{version}-oci.tar", image)
    run("helm", "push", dist / f"warren-{version}.tgz", destination.charts)

    options = ["--repo", f"{destination.host}/{destination.repository}", "--verify-tag"]
    options += ["--title", f"Warren {version}", "--notes-file", "-"]
    if is_prerelease(version):
        options.append("--prerelease")
    run("gh", "release", "create", tag, *options, *files, dist / CHECKSUMS, stdin=notes(version, destination))


def notes(version: str, destination: Destination) -> str:
    source = f"{destination.server}/{destination.repository}/blob/v{version}"
    return (
        f"Read the [changelog]({source}/CHANGELOG.md) before you upgrade. "
        f"[Install a node]({source}/docs/production/install.md) says which file to download.\n\n"
        "```sh\n"
        f"docker pull {destination.image}:{version}\n"
        f"helm install warren {destination.charts}/warren --version {version}\n"
        "```\n"
    )


def run(*command: str | Path, stdin: str = "") -> str:
    """Runs a program without a shell, and returns its output."""
    print("+", *command, flush=True)
    done = subprocess.run(command, input=stdin, stdout=subprocess.PIPE, text=True, check=False)
    print(done.stdout, end="", flush=True)
    if done.returncode != 0:
        raise ReleaseError(f"{command[0]} {command[1]} exited with {done.returncode}")
    return done.stdout


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    steps = parser.add_subparsers(dest="step", required=True)
    steps.add_parser("check", help="fail unless the tag, the chart and the changelog match the version")
    step = steps.add_parser("assemble", help="combine the builds of both architectures")
    step.add_argument("builds", type=Path, help="a directory with build-amd64/ and build-arm64/")
    step.add_argument("dist", type=Path, help="the directory to create")
    step = steps.add_parser("publish", help="push the image and the chart, and create the release")
    step.add_argument("dist", type=Path, help="the directory from `assemble`")
    arguments = parser.parse_args()
    try:
        version = checked_version()
        if arguments.step == "assemble":
            assemble(version, Destination.from_environment(), arguments.builds, arguments.dist)
        elif arguments.step == "publish":
            publish(version, Destination.from_environment(), arguments.dist)
    except (ReleaseError, OSError) as error:
        sys.exit(f"release.py: {error}")


if __name__ == "__main__":
    main()
