#!/usr/bin/env python3
"""Wraps a warren binary in a wheel and an npm package, which install it as the command `warren`."""

import argparse
import base64
import gzip
import hashlib
import io
import json
import os
import stat
import tarfile
import time
import zipfile
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
# On PyPI, the name `warren` belongs to another project. The module and the command are still `warren`.
DISTRIBUTION = "warren-broker"
NPM_CPUS = {"x86_64": "x64", "aarch64": "arm64"}
# The earliest time that a ZIP file can store.
ZIP_EPOCH = 315532800

# The content and the mode of each file, by its path in the archive.
Files = dict[str, tuple[bytes, int]]


@dataclass(frozen=True)
class Release:
    """The content of both packages."""

    binary: bytes
    version: str
    machine: str
    glibc: str
    documents: dict[str, bytes]
    summary: str
    compression: int
    mtime: int


def write_wheel(release: Release, directory: Path) -> Path:
    # A wheel's file name separates its fields with hyphens.
    version = release.version.replace("-", "")
    stem = f"{DISTRIBUTION.replace('-', '_')}-{version}"
    tag = f"py3-none-manylinux_{'_'.join(release.glibc.split('.')[:2])}_{release.machine}"
    info = f"{stem}.dist-info"
    metadata = (
        f"Metadata-Version: 2.1\nName: {DISTRIBUTION}\nVersion: {version}\nSummary: {release.summary}\n"
        "License: Apache-2.0\nRequires-Python: >=3.8\n"
    )
    wheel = f"Wheel-Version: 1.0\nGenerator: warren\nRoot-Is-Purelib: false\nTag: {tag}\n"
    modules = sorted((HERE / "python/warren").glob("*.py"))
    files: Files = {
        **{f"warren/{module.name}": (module.read_bytes(), 0o644) for module in modules},
        f"{stem}.data/scripts/warren": (release.binary, 0o755),
        **{f"{info}/{name}": (content, 0o644) for name, content in release.documents.items()},
        f"{info}/METADATA": (metadata.encode(), 0o644),
        f"{info}/WHEEL": (wheel.encode(), 0o644),
    }
    record = "".join(f"{name},sha256={digest(data)},{len(data)}\n" for name, (data, _) in files.items())
    files[f"{info}/RECORD"] = (f"{record}{info}/RECORD,,\n".encode(), 0o644)

    path = directory / f"{stem}-{tag}.whl"
    with zipfile.ZipFile(path, "w") as archive:
        for name, (content, mode) in files.items():
            entry = zipfile.ZipInfo(name, time.gmtime(max(release.mtime, ZIP_EPOCH))[:6])
            entry.external_attr = (stat.S_IFREG | mode) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED, release.compression)
    return path


def digest(content: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()


def write_npm_package(release: Release, directory: Path) -> Path:
    cpu = NPM_CPUS[release.machine]
    manifest = {
        "name": "warren",
        "version": release.version,
        "description": release.summary,
        "license": "Apache-2.0",
        "os": ["linux"],
        "cpu": [cpu],
        "libc": ["glibc"],
        "main": "index.js",
        # The binary itself is the command, so no install script runs, and no wrapper intercepts signals.
        "bin": {"warren": "bin/warren"},
    }
    files: Files = {
        "package.json": (f"{json.dumps(manifest, indent=2)}\n".encode(), 0o644),
        "index.js": ((HERE / "npm/index.js").read_bytes(), 0o644),
        "bin/warren": (release.binary, 0o755),
        **{name: (content, 0o644) for name, content in release.documents.items()},
    }
    path = directory / f"warren-{release.version}-linux-{cpu}.tgz"
    with (
        gzip.GzipFile(path, "wb", release.compression, mtime=0) as compressed,
        tarfile.open(fileobj=compressed, mode="w") as archive,
    ):
        for name, (content, mode) in files.items():
            entry = tarfile.TarInfo(f"package/{name}")
            entry.size, entry.mode, entry.mtime = len(content), mode, release.mtime
            archive.addfile(entry, io.BytesIO(content))
    return path


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("version")
    parser.add_argument("machine", choices=NPM_CPUS)
    parser.add_argument("glibc", help="the oldest glibc that can run the binary, such as 2.28")
    parser.add_argument("directory", type=Path, help="where to write the packages")
    parser.add_argument("documents", type=Path, nargs="*", help="further files, such as the licence")
    parser.add_argument("--compression", type=int, choices=range(10), default=9, help="0 is the fastest")
    arguments = parser.parse_args()
    release = Release(
        binary=arguments.binary.read_bytes(),
        version=arguments.version,
        machine=arguments.machine,
        glibc=arguments.glibc,
        documents={path.name: path.read_bytes() for path in sorted(arguments.documents)},
        summary=(HERE / "description.txt").read_text().splitlines()[0],
        compression=arguments.compression,
        mtime=int(os.environ.get("SOURCE_DATE_EPOCH", time.time())),
    )
    arguments.directory.mkdir(parents=True, exist_ok=True)
    print(write_wheel(release, arguments.directory))
    print(write_npm_package(release, arguments.directory))


if __name__ == "__main__":
    main()
