"""Finds the software that is linked into the binary or embedded in it, and its licence texts.

This module does not know the formats of the notices and the SBOM; notices.py writes both."""

import html
import json
import re
import subprocess
import tempfile
import tomllib
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import quote

ROOT = Path(__file__).resolve().parents[2]
LICENCE_FILE = re.compile(r"(?i)((un)?licen[cs]e|copying|copyright|notice)(?!.*\.(rs|py|toml)$)")
# A shorter file only names a licence. The shortest real one, 0BSD, has about 600 characters.
SHORTEST_LICENCE = 500
# The crates in the standard library, by a licence that they offer. The toolchain's own list omits some.
STANDARD_LIBRARY_CRATES = {
    "Apache-2.0": "addr2line adler2 cfg-if gimli hashbrown libc miniz_oxide object rustc-demangle",
    "MIT": "memchr",
}
# By directory in the management UI's vendor/: the licence, and the file and pattern of the version.
WEB_LIBRARIES = {
    "lit-html": ("BSD-3-Clause", "lit-html.js", r'litHtmlVersions.{0,20}push\("([\d.]+)"'),
    "uplot": ("MIT", "uPlot.iife.min.js", r"\(v([\d.]+)\)"),
}

Package = dict[str, Any]


class InventoryError(Exception):
    """The notices would be incomplete."""


@dataclass
class Component:
    """A crate or library. `licence` is an SPDX expression, and `dependencies` are references."""

    name: str
    version: str
    licence: str
    texts: list[str]
    purl: str = ""
    sha256: str = ""
    is_third_party: bool = True
    dependencies: set[str] = field(default_factory=set)

    @property
    def reference(self) -> str:
        """A name that is unique within a release."""
        return f"{self.name} {self.version}".strip()


def inventory(target: str, gcc_version: str) -> list[Component]:
    """Returns all components of the binary for a Rust target. Warren itself is the first."""
    cargo = ["cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={target}"]
    packages = {f"{p['name']} {p['version']}": p for p in json.loads(run(*cargo))["packages"]}
    crates = linked_crates(target, packages)
    by_name = {crate.name: crate for crate in crates}
    warren = crates[0]
    memchr = by_name["memchr"].texts if "memchr" in by_name else []
    embedded = [
        (by_name["librocksdb-sys"], rocksdb(by_name["librocksdb-sys"].version.split("+")[1])),
        (by_name["libmimalloc-sys"], mimalloc(directory_of(packages[by_name["libmimalloc-sys"].reference]))),
        (by_name["ring"], ring_sources(directory_of(packages[by_name["ring"].reference]))),
        (by_name["warren-management"], web_libraries(ROOT / "crates/warren-management/pages/vendor")),
        (warren, gcc_runtime(gcc_version) + standard_library(target, memchr)),
    ]
    found = {crate.reference: crate for crate in crates[1:]}
    for parent, children in embedded:
        for child in children:
            parent.dependencies.add(child.reference)
            found.setdefault(child.reference, child)
    return [warren, *(found[reference] for reference in sorted(found, key=str.lower))]


def linked_crates(target: str, packages: dict[str, Package]) -> list[Component]:
    """Returns the crates without build scripts' dependencies and procedural macros, which are not linked."""
    locked = tomllib.loads(read(ROOT / "Cargo.lock"))["package"]
    checksums = {f"{p['name']} {p['version']}": p.get("checksum", "") for p in locked}
    # `cargo metadata` enables the features of the whole workspace, so its graph has too many crates.
    options = ["--package=warren", "--edges=normal,no-proc-macro", f"--target={target}", "--prefix=depth"]
    tree = run("cargo", "tree", "--locked", "--color=never", "--format= {p}", *options)
    crates: dict[str, Component] = {}
    path: list[Component] = []
    for line in tree.splitlines():
        depth, name, version = line.split()[:3]
        reference = f"{name} {version.removeprefix('v')}"
        if reference not in crates:
            crates[reference] = crate(packages[reference], checksums[reference])
        path[int(depth) :] = [crates[reference]]
        if len(path) > 1:
            path[-2].dependencies.add(reference)
    return list(crates.values())


def crate(package: Package, sha256: str) -> Component:
    """Describes a package of `cargo metadata`."""
    name, version = package["name"], package["version"]
    if not package["license"]:
        raise InventoryError(f"crate {name} {version} declares no licence")
    licence = re.sub(r"\s*/\s*", " OR ", package["license"])
    if package["source"] is None:
        return Component(name, version, licence, [], is_third_party=False)
    files = sorted(path for path in directory_of(package).rglob("*") if is_licence_file(path))
    texts = [read(path) for path in files]
    if all(len(text) < SHORTEST_LICENCE for text in texts):
        texts.append(supplied_text(package, licence))
    return Component(name, version, licence, texts, purl("cargo", name, version), sha256)


def is_licence_file(path: Path) -> bool:
    """Includes the files in subdirectories, which cover bundled code."""
    return (bool(LICENCE_FILE.match(path.name)) or path.parent.name == "LICENSES") and path.is_file()


def supplied_text(package: Package, licence: str) -> str:
    """Returns the standard text for a crate that was published without its licence file."""
    choices = [] if " AND " in licence else licence.split(" OR ")
    if "Apache-2.0" in choices:
        return standard_text("Apache-2.0")
    if "MIT" in choices and package["authors"]:
        authors = ", ".join(re.sub(r"\s*<.*>", "", author) for author in package["authors"])
        return mit_text(authors)
    raise InventoryError(
        f"crate {package['name']} {package['version']} has no text for its licence, {licence}"
    )


def rocksdb(version: str) -> list[Component]:
    """Returns RocksDB and the code that it bundles. Warren builds it without compression libraries."""
    with tempfile.TemporaryDirectory() as directory:
        run(ROOT / "patches/librocksdb-sys/source.sh", directory)
        if other := re.search(
            r".*(third-party|range_tree).*", read(Path(directory, "rocksdb_lib_sources.txt"))
        ):
            raise InventoryError(f"RocksDB now compiles {other[0]}, which has its own licence")
        source = Path(directory, "rocksdb")
        xxhash = source / "util/xxhash.h"
        parts = (
            search(rf"define XXH_VERSION_{part} +(\d+)", xxhash) for part in ("MAJOR", "MINOR", "RELEASE")
        )
        own = [
            search(r"(Copyright \(c\).*)", source / "db/db_impl/db_impl.cc"),
            read(source / "LICENSE.Apache"),
        ]
        hashes = [comment("Yann Collet", xxhash), comment("Yann Collet", source / "util/xxph3.h")]
        murmur = [comment("MIT", source / "util/murmurhash.cc"), mit_text("Austin Appleby")]
        return [
            Component(
                "RocksDB", version, "Apache-2.0", own, purl("github", "facebook/rocksdb", f"v{version}")
            ),
            Component("LevelDB (parts in RocksDB)", "", "BSD-3-Clause", [read(source / "LICENSE.leveldb")]),
            Component("xxHash", ".".join(parts), "BSD-2-Clause", hashes),
            Component("MurmurHash (in RocksDB)", "", "MIT", murmur),
        ]


def mimalloc(directory: Path) -> list[Component]:
    """Returns the C library. The crate also has version 2, which only the feature `v2` selects."""
    source = directory / "c_src/mimalloc/v3"
    number = int(search(r"define MI_MALLOC_VERSION (\d+)", source / "include/mimalloc.h"))
    version = f"{number // 10000}.{number // 100 % 100}.{number % 100}"
    url = purl("github", "microsoft/mimalloc", f"v{version}")
    return [Component("mimalloc (C library)", version, "MIT", [read(source / "LICENSE")], url)]


def ring_sources(directory: Path) -> list[Component]:
    """Returns the origins of ring's C and assembly code."""
    boringssl, fiat = read(directory / "LICENSE-BoringSSL"), read(directory / "third_party/fiat/LICENSE")
    return [
        Component("BoringSSL (parts in ring)", "", "Apache-2.0 AND ISC", [boringssl]),
        Component("fiat-crypto (parts in ring)", "", "Apache-2.0", [fiat]),
    ]


def web_libraries(vendor: Path) -> list[Component]:
    """Returns the libraries of the management UI."""
    found = []
    for directory in sorted(vendor.iterdir()):
        if directory.name not in WEB_LIBRARIES:
            raise InventoryError(f"the management UI's vendor/{directory.name} is missing from WEB_LIBRARIES")
        licence, file, pattern = WEB_LIBRARIES[directory.name]
        name, version = directory.name, search(pattern, directory / file)
        found.append(
            Component(name, version, licence, [read(directory / "LICENSE")], purl("npm", name, version))
        )
    return found


def gcc_runtime(version: str) -> list[Component]:
    """Returns libstdc++, and the parts of libgcc that GCC links into every program."""
    texts = [standard_text("GPL-3.0-or-later"), standard_text("GCC-exception-3.1")]
    licence = "GPL-3.0-or-later WITH GCC-exception-3.1"
    return [Component(name, version, licence, texts) for name in ("libstdc++", "libgcc")]


def standard_library(target: str, memchr_texts: list[str]) -> list[Component]:
    """Returns Rust's standard library and the crates inside it."""
    section = search(r'(?s)id="in-tree-files">(.*?)<h2', rust_documents() / "COPYRIGHT-library.html")
    lines = html.unescape(re.sub(r"<.*?>", "", section)).splitlines()
    texts = ["\n".join(line.strip() for line in lines if line.strip())]
    texts += [standard_text(name) for name in ("Apache-2.0", "LLVM-exception", "Unicode-3.0")]
    texts.append(mit_text("The Rust Project Developers"))
    licence = "(Apache-2.0 OR MIT) AND Unicode-3.0 AND MIT AND Apache-2.0 WITH LLVM-exception"
    found = [Component("Rust standard library", run("rustc", "--version").split()[1], licence, texts)]
    libraries = Path(run("rustc", "--print=target-libdir", f"--target={target}").strip())
    for licence, names in STANDARD_LIBRARY_CRATES.items():
        for name in names.split():
            # Only the paths of its source files reveal a crate's version.
            files = b"".join(p.read_bytes() for p in libraries.glob(f"lib{name.replace('-', '_')}-*.r*"))
            match = re.search(rf"/{name}-(\d+\.\d+\.\d+)".encode(), files)
            texts = memchr_texts if name == "memchr" else [standard_text(licence)]
            if not match or not texts:
                raise InventoryError(
                    f"failed to find the version or licence of {name} in Rust's standard library"
                )
            version = match[1].decode()
            found.append(Component(name, version, licence, texts, purl("cargo", name, version)))
    return found


def standard_text(licence: str) -> str:
    """Returns a licence's text from the collection in the Rust toolchain."""
    return read(rust_documents() / f"licenses/{licence}.txt")


def mit_text(holders: str) -> str:
    """Returns the MIT licence with its copyright line filled in."""
    return standard_text("MIT").replace("<year> <copyright holders>", holders)


@cache
def rust_documents() -> Path:
    """The directory in which rustup installs the toolchain's own notices."""
    return Path(run("rustc", "--print=sysroot").strip(), "share/doc/rust")


def directory_of(package: Package) -> Path:
    """The directory with a crate's source."""
    return Path(package["manifest_path"]).parent


def purl(kind: str, name: str, version: str) -> str:
    """A package URL, by which vulnerability scanners identify a component."""
    return f"pkg:{kind}/{name}@{quote(version)}"


def comment(word: str, path: Path) -> str:
    """Returns the first block comment of a C file that contains the word."""
    text = search(rf"(?s)/\*((?:(?!\*/).)*{word}.*?)\*/", path)
    return re.sub(r"(?m)^ \* ?", "", text).strip("\n")


def search(pattern: str, path: Path) -> str:
    """Returns the first group of the first match in a file."""
    if match := re.search(pattern, read(path)):
        return match[1]
    raise InventoryError(f"failed to find {pattern} in {path}")


def read(path: Path) -> str:
    """Returns a file's text without the blank lines around it."""
    try:
        return path.read_text(encoding="utf-8", errors="replace").rstrip().lstrip("\n")
    except OSError as error:
        raise InventoryError(f"failed to read {path}: {error.strerror}") from error


def run(*command: str | Path) -> str:
    """Returns the output of a command."""
    return subprocess.check_output(command, cwd=ROOT, encoding="utf-8")
