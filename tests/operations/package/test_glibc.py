"""The packaged binary runs with the libraries of RHEL 8."""

import os
import re
import subprocess
from pathlib import Path

import pytest
from kit.amqp import Client
from kit.cluster import Cluster

NEWEST_VERSIONS = {"GLIBC": (2, 28), "GCC": (7, 0, 0)}
SYSTEM_LIBRARY = re.compile(r"(libc|libm|libdl|librt|libutil|libpthread|libgcc_s|ld-linux.*)\.so\.\d")


@pytest.fixture(autouse=True)
def toolchain():
    """The directory from deploy/package/toolchain.sh."""
    cache = Path(os.environ.get("WARREN_CACHE", Path.home() / ".cache/warren"))
    installed = sorted(cache.glob("gcc-*-glibc-2.28/complete"))
    if not installed:
        pytest.skip(
            "the glibc 2.28 toolchain is missing (it needs micromamba), so the binary needs this glibc"
        )
    return installed[-1].parent.resolve()


def readelf(option, binary):
    return subprocess.check_output(
        ["readelf", "--wide", option, binary], text=True, env=os.environ | {"LC_ALL": "C"}
    )


def test_the_binary_needs_no_newer_symbol(binary):
    needed = re.findall(r"Name: (\S+)  Flags", readelf("--version-info", binary))
    assert any(name.startswith("GLIBC_") for name in needed)

    def is_available(name):
        match = re.fullmatch(r"(GLIBC|GCC)_([\d.]+)", name)
        return match and tuple(map(int, match[2].split("."))) <= NEWEST_VERSIONS[match[1]]

    assert [name for name in needed if not is_available(name)] == []


def test_the_binary_needs_only_system_libraries_and_has_no_search_path(binary):
    dynamic = readelf("--dynamic", binary)
    assert re.findall(r"\((?:RPATH|RUNPATH)\).*", dynamic) == []
    needed = re.findall(r"\(NEEDED\).*\[(.*)\]", dynamic)
    assert "libc.so.6" in needed
    assert [name for name in needed if not SYSTEM_LIBRARY.fullmatch(name)] == []


def loader_command(toolchain, directory):
    """Runs a program with the sysroot's libraries. The sysroot lacks libgcc_s, so that is the compiler's."""
    (loader,) = toolchain.glob("*/sysroot/lib64/ld-2.28.so")
    (directory / "libgcc_s.so.1").symlink_to(toolchain / "lib/libgcc_s.so.1")
    return [str(loader), "--inhibit-cache", "--library-path", f"{loader.parent}:{directory}"]


def loaded_libraries(pid):
    return {Path(path) for path in re.findall(r"(?m)/\S+\.so[.\d]*$", Path(f"/proc/{pid}/maps").read_text())}


def test_a_node_confirms_a_message_with_glibc_2_28(binary, toolchain, tmp_path):
    cluster = Cluster(binary, tmp_path, size=1)
    node = cluster.nodes[0]
    node.wrapper = loader_command(toolchain, tmp_path)
    with cluster:
        client = Client(*node.address).login()
        client.call(client.channel(1), "confirm.select")
        client.declare(1, "orders", durable=True)
        client.publish_confirmed(1, "", "orders", b"one", delivery_mode=2)
        assert client.get_all(1, "orders") == [b"one"]
        client.close()
        libraries = loaded_libraries(node.process.pid)
    assert "libc-2.28.so" in {path.name for path in libraries}
    assert [path for path in libraries if not path.is_relative_to(toolchain)] == []
