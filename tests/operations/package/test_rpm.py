"""The RPM and its scriptlets, run by rpm in a temporary overlay of this machine's root file system.

A script that records its arguments replaces systemctl. systemd.sh tests with a real one."""

import platform
import shutil
import subprocess

import pytest
from kit.cluster import ROOT

MACHINE = platform.machine()
OVERLAY = """
mount -t tmpfs tmpfs layers && mkdir layers/upper layers/work layers/root &&
  mount -t overlay overlay -o lowerdir=/,upperdir=layers/upper,workdir=layers/work layers/root || exit 77
cp ./*.rpm layers/root/
exec chroot layers/root env PATH=/usr/sbin:/usr/bin sh -exc "$0"
"""
# Hides the machine's own Warren, RabbitMQ and systemd. The empty database satisfies no dependency.
PRELUDE = """
rm -rf /usr/*bin/rabbitmq* /usr/local/*bin/rabbitmq* /etc/warren /var/lib/warren /usr/bin/systemctl
sed -i /^warren:/d /etc/passwd /etc/group /etc/shadow /etc/gshadow
mkdir -p /run/systemd/system
printf '#!/bin/sh\\necho "$*" >>/calls\\n' >/usr/bin/systemctl
chmod +x /usr/bin/systemctl
run() { : >/calls; rpm --dbpath /database --nodeps "$@" >/output 2>&1 || { cat /output >&2; false; }; }
calls() { paste -sd, /calls; }
"""
RABBITMQ = """
Name: rabbitmq-server
Version: 1
Release: 1
Summary: test
License: none
BuildArch: noarch
%description
%install
install -D /dev/null %{buildroot}/usr/sbin/rabbitmqctl
%files
/usr/sbin/rabbitmqctl
"""


@pytest.fixture(scope="module")
def packages(release, tmp_path_factory):
    """A directory with the release's RPM, a later version with another configuration file, and RabbitMQ's."""
    built = [path for path in release if path.match(f"*.{MACHINE}.rpm")]
    if not built or not shutil.which("rpmbuild"):
        pytest.skip("rpmbuild is missing (Debian package rpm), so there is no RPM")
    directory = tmp_path_factory.mktemp("rpm")
    shutil.copy(built[0], directory / "warren.rpm")

    stage, tree = directory / "stage", directory / "tree"
    completions = [f"completions/warren.{shell}" for shell in ("bash", "zsh", "fish")]
    documents = [
        f"doc/{name}" for name in ("LICENSE", "README.md", "THIRD-PARTY-NOTICES.txt", "sbom.cdx.json")
    ]
    for name in ("warren", "man/warren.1.gz", *completions, *documents):
        (stage / name).parent.mkdir(parents=True, exist_ok=True)
        (stage / name).write_text("next\n")
    subprocess.run([ROOT / "deploy/package/tree.sh", stage, tree], check=True)
    (tree / "etc/warren/warren.toml").write_text("# next\n")
    subprocess.run(
        [ROOT / "deploy/package/rpm.sh", tree, "999.0.0", MACHINE, directory / "next.rpm"], check=True
    )

    (directory / "rabbitmq.spec").write_text(RABBITMQ)
    defines = [f"--define=_topdir {directory}", f"--define=_dbpath {directory}/database"]
    subprocess.run(["rpmbuild", "-bb", *defines, directory / "rabbitmq.spec"], check=True)
    next(directory.glob("RPMS/*/*.rpm")).rename(directory / "rabbitmq.rpm")
    (directory / "layers").mkdir()
    return directory


def check(packages, steps):
    """Runs each command, and compares the line that it prints."""
    script = PRELUDE + "".join(f"{command}\n" for command, _ in steps)
    command = ["unshare", "--mount", "sh", "-c", OVERLAY, script]
    done = subprocess.run(command, cwd=packages, capture_output=True, text=True, check=False)
    if done.returncode == 77 or done.stderr.startswith("unshare:"):
        pytest.skip("needs root and the overlay file system")
    assert done.stdout.splitlines() == [expected for _, expected in steps], done.stderr


def test_an_upgrade_keeps_the_node_running_and_erasing_keeps_the_data(packages):
    steps = [
        ("run -i --excludedocs warren.rpm; calls", "daemon-reload"),
        ("grep -o 'enable --now warren' /output", "enable --now warren"),
        ("getent passwd warren | cut -d: -f6-", "/var/lib/warren:/usr/sbin/nologin"),
        (
            "stat -c '%U:%G %a' /etc/warren/warren.toml /var/lib/warren | xargs",
            "root:warren 640 warren:warren 700",
        ),
        ("LC_ALL=C ls /usr/share/doc/warren | xargs", "THIRD-PARTY-NOTICES.txt copyright sbom.cdx.json"),
        ("warren --version | cut -d' ' -f1", "warren"),
        ("run -V warren; wc -l </output", "0"),
        ("echo message >/var/lib/warren/data; echo '# mine' | tee /etc/warren/warren.toml", "# mine"),
        ("run -U next.rpm; calls", "daemon-reload,--quiet is-active warren,daemon-reload"),
        ("grep -o 'still running' /output", "still running"),
        ("cat /etc/warren/warren.toml /etc/warren/warren.toml.rpmnew | xargs", "# mine # next"),
        ("cat /usr/sbin/rabbitmqctl", "next"),
        ("run -e warren; calls", "--no-reload disable --now warren-backup.timer warren,daemon-reload"),
        ("grep -o 'kept the data' /output", "kept the data"),
        ("find /usr/bin/warren /usr/lib/warren /usr/sbin/rabbitmq* | wc -l", "0"),
        ("cat /etc/warren/warren.toml.rpmsave /var/lib/warren/data | xargs", "# mine message"),
        ("run -i next.rpm; stat -c %U /var/lib/warren", "warren"),
        ("cat /var/lib/warren/data", "message"),
    ]
    check(packages, steps)


def test_the_commands_are_on_the_path_unless_rabbitmq_is_installed(packages):
    report = "find /usr/sbin/ -type l -name 'rabbitmq*' | wc -l"
    linked = str(len((ROOT / "deploy/package/commands.txt").read_text().split()))
    steps = [
        (f"run -i next.rpm; {report}", linked),
        (f"run -i rabbitmq.rpm; {report}", "0"),
        ("cat /usr/bin/warren", "next"),
        ("run -e warren; ls /usr/sbin/rabbitmq*", "/usr/sbin/rabbitmqctl"),
        (f"run -i next.rpm; {report}", "0"),
        (f"run -e rabbitmq-server; {report}", linked),
    ]
    check(packages, steps)


def test_an_installation_uses_an_existing_group(packages):
    check(packages, [("groupadd --gid 54321 warren; run -i next.rpm; id -g warren", "54321")])


def test_the_rpm_has_the_files_of_the_debian_package(packages, release):
    debian = next(path for path in release if path.suffix == ".deb")
    listed = subprocess.check_output(["dpkg-deb", "--contents", debian], text=True).splitlines()
    expected = {(row[0], row[5][1:]) for row in map(str.split, listed) if row[0][0] != "d"}
    # Only the Debian package configures needrestart.
    expected.remove(("-rw-r--r--", "/etc/needrestart/conf.d/warren.conf"))
    query = ["rpm", f"--dbpath={packages}/database", "-qp", "--qf=[%{FILEMODES:perms} %{FILENAMES}\n]"]
    listed = subprocess.check_output([*query, packages / "warren.rpm"], text=True)
    listed = listed.replace("zsh/site-functions", "zsh/vendor-completions").splitlines()
    assert {tuple(line.split()) for line in listed if line[0] != "d"} == expected
