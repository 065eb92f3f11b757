"""The Debian package's scripts, run by dpkg in a temporary overlay of this machine's root file system."""

import shutil
import subprocess

import pytest
from kit.cluster import ROOT

PACKAGE = ROOT / "deploy/package"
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
dpkg() { command dpkg --ignore-depends=libc6,passwd,procps "$@"; }
report() {
  for name in rabbitmqctl rabbitmq-upgrade; do
    env $name || { [ ! -L /usr/sbin/$name ] && echo none; }
  done | xargs
}
"""
# Evaluates a configuration file as needrestart 3.6 does, and prints whether it restarts each unit.
NEEDRESTART = r"""
use strict;
our %nrconf = (override_rc => {qr(^dbus) => 0});
my ($file, @units) = @ARGV;
eval do { local (@ARGV, $/) = $file; <> };
die $@ if $@;
print join(" ", map {
  my $unit = $_;
  my ($pattern) = grep { $unit =~ /$_/ } keys %{$nrconf{override_rc}};
  "$unit=" . ($pattern ? $nrconf{override_rc}{$pattern} : 1)
} @units), "\n";
"""


def put(path, text, mode=0o755):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)


def pack(tree):
    fields = f"Package: {tree.name}\nVersion: 1\nArchitecture: all\nMaintainer: tests\nDescription: test\n"
    put(tree / "DEBIAN/control", fields, 0o644)
    subprocess.run(["dpkg-deb", "-Znone", "--build", tree], check=True, capture_output=True)


def pack_warren(directory):
    """Builds the real package, with placeholders for the program and the files that are generated."""
    stage, tree = directory / "stage", directory / "tree"
    put(stage / "warren", "#!/bin/sh\necho warren\n")
    completions = [f"completions/warren.{shell}" for shell in ("bash", "zsh", "fish")]
    for name in ("man/warren.1.gz", "doc/LICENSE", *completions):
        put(stage / name, "")
    subprocess.run([PACKAGE / "tree.sh", stage, tree], check=True)
    subprocess.run([PACKAGE / "deb.sh", tree, "1", "all", "2.28", directory / "warren.deb"], check=True)


def check(directory, steps):
    """Runs each command, and compares the line that it prints."""
    script = PRELUDE + "".join(f"{command}\n" for command, _ in steps)
    (directory / "layers").mkdir()
    command = ["unshare", "--mount", "sh", "-c", OVERLAY, script]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    if done.returncode == 77 or done.stderr.startswith("unshare:"):
        pytest.skip("needs root and the overlay file system")
    assert done.stdout.splitlines() == [expected for _, expected in steps], done.stderr


@pytest.mark.skipif(not shutil.which("dpkg"), reason="needs dpkg")
def test_the_commands_are_on_the_path_unless_rabbitmq_is_installed(tmp_path):
    pack_warren(tmp_path)
    put(tmp_path / "rabbitmq/usr/sbin/rabbitmqctl", "#!/bin/sh\necho rabbitmq\n")
    pack(tmp_path / "rabbitmq")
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
    check(tmp_path, [(f"{command} >&2; report", expected) for command, expected in steps])


@pytest.mark.skipif(not shutil.which("dpkg"), reason="needs dpkg")
def test_an_installation_uses_the_group_that_a_purge_has_left(tmp_path):
    pack_warren(tmp_path)
    forget = "rm -rf /var/lib/warren; sed -i /^warren:/d /etc/passwd /etc/group /etc/shadow /etc/gshadow"
    steps = [
        (f"{forget}; dpkg -i warren.deb >&2; id -gn warren", "warren"),
        ("usermod -aG warren nobody; dpkg -P warren >&2; getent passwd warren || echo none", "none"),
        ("dpkg -i warren.deb >&2; id -gn warren", "warren"),
        ("getent group warren | cut -d: -f4", "nobody"),
    ]
    check(tmp_path, steps)


@pytest.mark.skipif(not shutil.which("dpkg"), reason="needs dpkg")
def test_needrestart_does_not_restart_the_service(tmp_path):
    pack_warren(tmp_path)
    file = "/etc/needrestart/conf.d/warren.conf"
    units = "$(cd /usr/lib/systemd/system; LC_ALL=C ls warren*.service) dbus.service vaultwarren.service"
    steps = [
        (
            f"dpkg -i warren.deb >&2; perl -e '{NEEDRESTART}' {file} {units}",
            "warren-backup.service=1 warren.service=0 dbus.service=0 vaultwarren.service=1",
        ),
        (f"echo '# mine' >{file}; dpkg -i warren.deb >&2; cat {file}", "# mine"),
        (f"dpkg -P warren >&2; ls {file} || echo none", "none"),
    ]
    check(tmp_path, steps)
