"""The Debian package's scripts, run by dpkg in a temporary overlay of this machine's root file system."""

import re
import shutil
import subprocess
import tomllib

import pytest
from kit.cluster import ROOT

CRATE = ROOT / "crates/warren"
COMMANDS = re.search(r"commands=\((.*?)\)", (ROOT / "deploy/package/build.sh").read_text(), re.S)[1].split()
OVERLAY = """
mount -t tmpfs tmpfs layers && mkdir layers/upper layers/work layers/root &&
  mount -t overlay overlay -o lowerdir=/,upperdir=layers/upper,workdir=layers/work layers/root || exit 77
cp ./*.deb layers/root/
exec chroot layers/root env PATH=/usr/local/bin:/usr/sbin:/usr/bin sh -ec "$0"
"""
# Hides the machine's packages, including RabbitMQ. `report` prints which program each command runs.
PRELUDE = """
: >/var/lib/dpkg/status
rm -rf /var/lib/dpkg/triggers/* /var/lib/dpkg/updates/* /run/systemd
rm -f /usr/*bin/rabbitmq* /usr/local/*bin/rabbitmq*
report() {
  for name in rabbitmqctl rabbitmq-upgrade; do
    env $name || { [ ! -L /usr/sbin/$name ] && echo none; }
  done | xargs
}
"""


def put(path, text, mode=0o755):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)


def pack(tree):
    fields = f"Package: {tree.name}\nVersion: 1\nArchitecture: all\nMaintainer: tests\nDescription: test\n"
    put(tree / "DEBIAN/control", fields, 0o644)
    subprocess.run(["dpkg-deb", "-Znone", "--build", tree], check=True, capture_output=True)


def stage_warren(tree):
    """The package's files as Cargo.toml lists them, without the program."""
    listed = tomllib.loads((CRATE / "Cargo.toml").read_text())["package"]["metadata"]["deb"]
    for source, target, mode in listed["assets"]:
        if not source.startswith("target/"):
            put(tree / target, (CRATE / source).read_text(), int(mode, 8))
    for name in ("preinst", "postinst", "prerm", "postrm"):
        put(tree / "DEBIAN" / name, (CRATE / listed["maintainer-scripts"] / name).read_text())
    put(tree / "DEBIAN/triggers", (CRATE / listed["triggers-file"]).read_text(), 0o644)
    put(tree / "DEBIAN/conffiles", "".join(f"{path}\n" for path in listed["conf-files"]), 0o644)
    (tree / "usr/lib/warren/bin").mkdir(parents=True)
    for name in COMMANDS:
        (tree / "usr/lib/warren/bin" / name).symlink_to("../../../bin/warren")


@pytest.mark.skipif(not shutil.which("dpkg"), reason="needs dpkg")
def test_the_commands_are_on_the_path_unless_rabbitmq_is_installed(tmp_path):
    stage_warren(tmp_path / "warren")
    for package, program in (("warren", "usr/bin/warren"), ("rabbitmq", "usr/sbin/rabbitmqctl")):
        put(tmp_path / package / program, f"#!/bin/sh\necho {package}\n")
        pack(tmp_path / package)
    steps = [
        ("dpkg -i warren.deb", "warren warren"),
        ("dpkg -i warren.deb", "warren warren"),
        ("dpkg -i rabbitmq.deb", "rabbitmq none"),
        ("dpkg -r warren", "rabbitmq none"),
        ("dpkg -i warren.deb", "rabbitmq none"),
        ("cp /usr/sbin/rabbitmqctl /; dpkg -r rabbitmq", "warren warren"),
        ("dpkg -P warren", "none none"),
        ("cp /rabbitmqctl /usr/local/bin; dpkg -i warren.deb", "rabbitmq none"),
    ]
    script = PRELUDE + "".join(f"{command} >&2; report\n" for command, _ in steps)
    (tmp_path / "layers").mkdir()
    command = ["unshare", "--mount", "sh", "-c", OVERLAY, script]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    if done.returncode == 77 or done.stderr.startswith("unshare:"):
        pytest.skip("needs root and the overlay file system")
    assert done.stdout.splitlines() == [expected for _, expected in steps], done.stderr
