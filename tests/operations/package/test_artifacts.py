"""Every artifact has a checksum, the third-party notices and an SBOM."""

import hashlib
import io
import json
import re
import subprocess
import tarfile
import zipfile
from pathlib import Path

import pytest
from kit.cluster import ROOT

DOCUMENTS = ("THIRD-PARTY-NOTICES.txt", "sbom.cdx.json")
LINKED = {"tokio", "openraft", "ring", "RocksDB", "xxHash", "mimalloc (C library)", "libstdc++", "uplot"}
# A procedural macro, a build script's dependency, a test's dependency, and a crate for another target.
NOT_LINKED = {"serde_derive", "cc", "proptest", "windows-sys"}
IMAGE_PACKAGES = {"libc6", "libgcc-s1", "busybox-static", "bash-static"}


def documents_in_tar(file):
    """Yields the documents of an archive, or of each layer if it is an image."""
    found = {}
    with tarfile.open(fileobj=file) as archive:
        for member in archive:
            name = Path(member.name).name
            if name in DOCUMENTS:
                found[name] = archive.extractfile(member).read().decode()
            elif member.size > 1_000_000 and (name.endswith(".tar") or "blobs/" in member.name):
                yield from documents_in_tar(io.BytesIO(archive.extractfile(member).read()))
    if found:
        yield found


def documents_in_rpm(path):
    payload = io.BytesIO(subprocess.check_output(["rpm2cpio", path]))
    found = {}
    # In the cpio format, sizes are hexadecimal, and names and contents are padded to four bytes.
    while len(header := payload.read(110)) == 110 and header.startswith(b"070701"):
        name = Path(payload.read(int(header[94:102], 16)).rstrip(b"\0").decode()).name
        payload.read(-payload.tell() % 4)
        content = payload.read(int(header[54:62], 16))
        payload.read(-payload.tell() % 4)
        if name in DOCUMENTS:
            found[name] = content.decode()
    return [found]


def documents(path):
    if path.suffix == ".rpm":
        return documents_in_rpm(path)
    if path.suffix == ".whl":
        with zipfile.ZipFile(path) as wheel:
            names = [name for name in wheel.namelist() if Path(name).name in DOCUMENTS]
            return [{Path(name).name: wheel.read(name).decode() for name in names}]
    if path.suffix == ".deb":
        return list(
            documents_in_tar(io.BytesIO(subprocess.check_output(["dpkg-deb", "--fsys-tarfile", path])))
        )
    with path.open("rb") as file:
        return list(documents_in_tar(file))


def test_the_checksums_cover_every_artifact(release):
    lines = (release[0].parent / "SHA256SUMS").read_text().splitlines()
    expected = [f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}" for path in release]
    assert sorted(lines) == sorted(expected)


@pytest.mark.parametrize(
    "kind", ["*-linux.tar.gz", "*-debug.tar.gz", "*.deb", "*.rpm", "*.whl", "*.tgz", "*-image*", "*-oci.tar"]
)
def test_an_artifact_has_a_licence_text_for_everything_in_its_sbom(release, kind):
    paths = [path for path in release if path.match(kind)]
    if not paths:
        pytest.skip(f"this machine built no {kind}")
    for path in paths:
        found = documents(path)
        assert found, f"{path.name} has no notices and no SBOM"
        for files in found:
            check(*(files[name] for name in DOCUMENTS), is_image=kind in ("*-image*", "*-oci.tar"))


def check(notices, sbom_text, is_image):
    sbom = json.loads(sbom_text)
    assert (sbom["bomFormat"], sbom["metadata"]["component"]["name"]) == ("CycloneDX", "warren")
    names = {component["name"] for component in sbom["components"]}
    assert LINKED - names == set()
    assert NOT_LINKED & names == set()
    assert IMAGE_PACKAGES & names == (IMAGE_PACKAGES if is_image else set())

    references = [component["bom-ref"] for component in sbom["components"]]
    used = {reference for entry in sbom["dependencies"] for reference in entry["dependsOn"]}
    assert sorted(references) == sorted(used)

    covered = set()
    for heading, text in re.findall(r"(?s)Applies to: (.*?)\n={100}\n(.*?)(?:\n={100}\n|\Z)", notices):
        if len(text) > 500:
            covered.update(re.split(r",\s|\n", heading))
    own = {path.name for path in (*ROOT.glob("crates/*"), *ROOT.glob("patches/*"))}
    assert {c["bom-ref"] for c in sbom["components"] if c["name"] not in own} - covered == set()

    for local in (f"{ROOT}/", f"{Path.home()}/.", "registry+", "index.crates.io"):
        assert local not in notices + sbom_text
