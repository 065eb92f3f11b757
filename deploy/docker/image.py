#!/usr/bin/env python3
"""image.py ROOT VERSION FILE [ARCHITECTURE]: packs the files of an image as `docker load` takes them.

The Dockerfile says what the image is, so that neither an engine nor a registry is needed to make one."""

import gzip
import hashlib
import io
import json
import os
import platform
import re
import shlex
import sys
import tarfile
from datetime import UTC, datetime
from pathlib import Path

DOCKERFILE = Path(__file__).with_name("Dockerfile")
MACHINES = {"x86_64": "amd64", "aarch64": "arm64"}
# The values of `e_machine` in an ELF header.
ELF_MACHINES = {"amd64": 62, "arm64": 183}


def nanoseconds(text: str) -> int:
    """Of a duration in seconds, as `10s`."""
    return int(text.removesuffix("s")) * 1_000_000_000


def described(dockerfile: str, version: str) -> dict[str, object]:
    """The settings of the last stage, as the engine keeps them."""
    stage = re.sub(r"\\\n", " ", dockerfile.rsplit("\nFROM ", 1)[1])
    config: dict[str, object] = {}
    labels = {"org.opencontainers.image.version": version}
    environment = ["PATH=/usr/local/bin:/usr/bin:/bin"]
    for line in stage.splitlines():
        instruction, _, rest = line.partition(" ")
        match instruction:
            case "ENV":
                environment += shlex.split(rest)
            case "LABEL":
                labels |= dict(pair.split("=", 1) for pair in shlex.split(rest))
            case "VOLUME":
                config["Volumes"] = {rest: {}}
            case "EXPOSE":
                config["ExposedPorts"] = {f"{port}/tcp": {} for port in rest.split()}
            case "USER" | "ENTRYPOINT" | "CMD":
                config[instruction.capitalize()] = json.loads(rest) if rest.startswith("[") else rest
            case "WORKDIR":
                config["WorkingDir"] = rest
            case "STOPSIGNAL":
                config["StopSignal"] = rest
            case "HEALTHCHECK":
                options, command = rest.split(" CMD ", 1)
                given = dict(option.removeprefix("--").split("=") for option in options.split())
                config["Healthcheck"] = {
                    "Test": ["CMD", *json.loads(command)],
                    "Interval": nanoseconds(given["interval"]),
                    "Timeout": nanoseconds(given["timeout"]),
                    "StartPeriod": nanoseconds(given["start-period"]),
                }
    return config | {"Env": environment, "Labels": labels}


def check_architecture(root: Path, architecture: str) -> None:
    """Exits if a program or library is built for another architecture."""
    if architecture not in ELF_MACHINES:
        return
    for path in root.rglob("*"):
        if path.is_symlink() or not path.is_file():
            continue
        with path.open("rb") as file:
            header = file.read(20)
        if header[:4] == b"\x7fELF" and int.from_bytes(header[18:], "little") != ELF_MACHINES[architecture]:
            sys.exit(f"{path} is not built for {architecture}")


def layer(root: Path, made: int) -> bytes:
    """All files, owned by root, with the same octets whenever they are the same."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w", format=tarfile.PAX_FORMAT) as archive:
        for path in sorted(root.rglob("*")):
            entry = archive.gettarinfo(path, str(path.relative_to(root)))
            entry.uid = entry.gid = 0
            entry.uname = entry.gname = ""
            entry.mtime = made
            if entry.isreg():
                with path.open("rb") as file:
                    archive.addfile(entry, file)
            else:
                archive.addfile(entry)
    return packed.getvalue()


def main() -> None:
    """Writes the archive."""
    root, version, target = Path(sys.argv[1]), sys.argv[2], Path(sys.argv[3])
    architecture = sys.argv[4] if len(sys.argv) > 4 else MACHINES.get(platform.machine(), platform.machine())
    check_architecture(root, architecture)
    made = int(os.environ.get("SOURCE_DATE_EPOCH", "0"))
    files = layer(root, made)
    content = hashlib.sha256(files).hexdigest()
    config = json.dumps(
        {
            "architecture": architecture,
            "os": "linux",
            "created": datetime.fromtimestamp(made, UTC).isoformat().replace("+00:00", "Z"),
            "config": described(DOCKERFILE.read_text(), version),
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{content}"]},
            "history": [{"created_by": "deploy/docker/image.py"}],
        }
    ).encode()
    name = f"{hashlib.sha256(config).hexdigest()}.json"
    tags = [f"warren:{version}", "warren:latest"]
    manifest = json.dumps([{"Config": name, "RepoTags": tags, "Layers": [f"{content}.tar"]}]).encode()
    compress = target.suffix != ".tar"
    with gzip.GzipFile(target, "wb", compresslevel=9, mtime=0) if compress else target.open("wb") as zipped:
        with tarfile.open(fileobj=zipped, mode="w") as archive:
            for path, octets in ((f"{content}.tar", files), (name, config), ("manifest.json", manifest)):
                entry = tarfile.TarInfo(path)
                entry.size, entry.mtime = len(octets), made
                archive.addfile(entry, io.BytesIO(octets))
    print(f"{target}: {len(files) / 1e6:.0f} MB as it runs, {target.stat().st_size / 1e6:.0f} MB to fetch")


if __name__ == "__main__":
    main()
