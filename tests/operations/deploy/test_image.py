"""The image archives that deploy/docker/image.py and oci.py write."""

import gzip
import hashlib
import io
import json
import struct
import subprocess
import sys
import tarfile
from pathlib import Path

DOCKER = Path(__file__).resolve().parents[3] / "deploy/docker"
ELF_MACHINES = {"amd64": 62, "arm64": 183}


def elf_header(architecture):
    return b"\x7fELF\x02\x01\x01".ljust(16, b"\0") + struct.pack("<HH", 3, ELF_MACHINES[architecture])


def run(script, *arguments):
    command = [sys.executable, DOCKER / script, *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def write_image(directory, architecture, *, library=None, version="1.2.3"):
    root = directory / f"{architecture}-{version}"
    (root / "usr/bin").mkdir(parents=True)
    (root / "usr/bin/warren").write_bytes(elf_header(architecture))
    (root / "usr/libc.so.6").write_bytes(elf_header(library or architecture))
    archive = directory / f"{root.name}.tar.gz"
    return archive, run("image.py", root, version, archive, architecture)


def files_in(content):
    with tarfile.open(fileobj=io.BytesIO(content)) as archive:
        return {entry.name: archive.extractfile(entry).read() for entry in archive if entry.isreg()}


def digest(content):
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def test_each_platform_of_the_oci_image_has_its_own_binary(tmp_path):
    archives = [write_image(tmp_path, architecture)[0] for architecture in ELF_MACHINES]
    done = run("oci.py", tmp_path / "oci.tar", *archives)
    assert done.returncode == 0, done.stderr
    files = files_in((tmp_path / "oci.tar").read_bytes())

    def blob(descriptor):
        content = files["blobs/" + descriptor["digest"].replace(":", "/")]
        assert (digest(content), len(content)) == (descriptor["digest"], descriptor["size"])
        return content

    (image,) = json.loads(files["index.json"])["manifests"]
    assert image["annotations"]["io.containerd.image.name"] == "docker.io/library/warren:1.2.3"
    entries = json.loads(blob(image))["manifests"]
    for architecture, entry in zip(ELF_MACHINES, entries, strict=True):
        assert entry["platform"] == {"architecture": architecture, "os": "linux"}
        manifest = json.loads(blob(entry))
        config = json.loads(blob(manifest["config"]))
        (layer,) = (gzip.decompress(blob(descriptor)) for descriptor in manifest["layers"])
        assert config["architecture"] == architecture
        assert config["rootfs"]["diff_ids"] == [digest(layer)]
        assert files_in(layer)["usr/bin/warren"] == elf_header(architecture)


def test_a_file_of_another_architecture_is_refused(tmp_path):
    archive, done = write_image(tmp_path, "arm64", library="amd64")
    assert done.returncode == 1
    assert "usr/libc.so.6 is not built for arm64" in done.stderr
    assert not archive.exists()


def test_images_that_do_not_belong_together_are_refused(tmp_path):
    first, _ = write_image(tmp_path, "amd64")
    newer, _ = write_image(tmp_path, "arm64", version="2.0.0")
    for second, error in ((first, "a second image for amd64"), (newer, "different versions")):
        done = run("oci.py", tmp_path / "oci.tar", first, second)
        assert done.returncode == 1
        assert error in done.stderr
        assert not (tmp_path / "oci.tar").exists()
