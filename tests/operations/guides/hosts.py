"""Debian hosts on one network, made of namespaces and overlays of this machine's root file system.

The package's scripts, dpkg and the nodes' user are real. `stand_ins/` replaces apt, systemd and scp.
Needs root.
"""

import contextlib
import os
import pty
import re
import shlex
import shutil
import subprocess
import sys
import termios
import tomllib
from pathlib import Path

from kit import prometheus
from kit.cluster import ROOT, _die_with_parent
from kit.container import Network

NAMES = ("one", "two", "three", "four", "five", "spare", "desk")
# Every host has the lab's directory here.
LAB = "/mnt/lab"
BOOT = r"""
mount -t tmpfs tmpfs "$layers" && cd "$layers" && mkdir upper work root
mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
rm -rf root/etc/{rabbitmq,warren,prometheus} root/var/lib/{warren,dpkg/{status,triggers/*,updates/*}}
rm -f root/usr/{,local/}*bin/rabbitmq* && touch root/var/lib/dpkg/status
mount --rbind /dev root/dev && mount -t proc proc root/proc
mount -t tmpfs tmpfs root/run && mount -t tmpfs -o mode=1777 tmpfs root/tmp
for directory; do mkdir -p "root$directory" && mount --bind "$directory" "root$directory"; done
mkdir -p root/mnt/lab && mount --bind "$lab" root/mnt/lab
touch root/opt/warren && mount --bind "$binary" root/opt/warren
cp --remove-destination "$lab/hosts" root/etc/hosts
hostname "$name"
exec chroot root bash -c 'echo up; while :; do sleep 3600 & wait; done'
"""


class Host:
    def __init__(self, lab, name):
        self.lab, self.name, self.network = lab, name, Network()
        self.home = lab.directory / "homes" / name
        self.home.mkdir(parents=True)
        layers = lab.directory / "layers" / name
        layers.mkdir(parents=True)
        variables = dict(layers=layers, lab=lab.directory, binary=lab.binary, name=name)
        command = ["unshare", "--mount", "--uts", "--pid", "--kill-child", "bash", "-ec", BOOT, "boot"]
        with self.network:
            self._process = subprocess.Popen(
                [*command, *lab.tool_directories],
                env=os.environ | variables,
                stdout=subprocess.PIPE,
                preexec_fn=_die_with_parent,
            )
        assert self._process.stdout.readline() == b"up\n", f"failed to start the host {name}"
        self._pid = int(subprocess.check_output(["pgrep", "-P", str(self._process.pid)]))

    def shell(self):
        """The command that runs a script, its next argument, as root in root's home directory."""
        home = f"{LAB}/homes/{self.name}"
        path = [f"{LAB}/bin", Path(sys.executable).parent, "/usr/sbin", "/usr/bin", "/sbin", "/bin"]
        enter = ["nsenter", f"--target={self._pid}", "--mount", "--net", "--uts", "--pid", "--root"]
        variables = [f"HOME={home}", "PATH=" + ":".join(map(str, path)), "LANG=C.UTF-8", "NO_COLOR=1"]
        return [*enter, "env", "-i", f"--chdir={home}", *variables, "bash", "-ec"]

    def run(self, script):
        """Returns a script's exit status, and what a wide terminal would show."""
        screen, terminal = pty.openpty()
        termios.tcsetwinsize(terminal, (50, 200))
        streams = dict(stdin=subprocess.DEVNULL, stdout=terminal, stderr=terminal)
        process = subprocess.Popen(["timeout", "--signal=KILL", "200", *self.shell(), script], **streams)
        os.close(terminal)
        output = b""
        # Reading fails once the script has closed the terminal.
        with contextlib.suppress(OSError):
            while chunk := os.read(screen, 65536):
                output += chunk
        os.close(screen)
        text = re.sub(r"\x1b\[[0-9;]*[A-Za-z]", "", output.decode().replace("\r\n", "\n"))
        return process.wait(), "\n".join(line.rpartition("\r")[2].rstrip() for line in text.split("\n"))

    def power_off(self):
        self._process.kill()
        self._process.wait()
        self._process.stdout.close()


class Lab(contextlib.ExitStack):
    """The hosts. Each has the addresses NAME.example and NAME.internal, and the package in root's home."""

    def __init__(self, binary, directory):
        super().__init__()
        self.binary, self.directory = Path(binary).resolve(), directory
        self.hosts, self._switch = {}, Network()
        tools = {name: prometheus.find(name) for name in ("prometheus", "promtool")}
        tools = {
            name: Path(path).resolve() for name, path in (tools | {"restic": shutil.which("restic")}).items()
        }
        # An overlay omits the other file systems of this machine, on which these may be.
        self.tool_directories = {sys.prefix, sys.base_prefix, *(str(path.parent) for path in tools.values())}
        self.tool_directories = sorted(path for path in self.tool_directories if not path.startswith("/usr"))
        shutil.copytree(Path(__file__).parent / "stand_ins", directory / "bin")
        for name, path in tools.items():
            (directory / "bin" / name).symlink_to(path)
        (directory / "logs").mkdir()
        (directory / "hosts").write_text(
            "127.0.0.1 localhost\n"
            + "".join(
                f"10.0.0.{number} {name}.example {name}\n10.0.1.{number} {name}.internal\n"
                for number, name in enumerate(NAMES, 1)
            )
        )
        package = build_package(directory / "package")
        _ip(self._switch, "link add switch up type bridge")
        for number, name in enumerate(NAMES, 1):
            host = self.hosts[name] = Host(self, name)
            self.callback(host.power_off)
            shutil.copy(package, host.home)
            _ip(
                self._switch,
                f"link add to-{name} master switch up type veth peer eth0 netns {host.network.path}",
            )
            addresses = [f"address add 10.0.{subnet}.{number}/24 dev eth0" for subnet in (0, 1)]
            _ip(host.network, *addresses, "link set eth0 up")

    def logs(self, lines=25):
        """The last lines of every service's log."""
        tails = {
            path.name: path.read_text().splitlines()[-lines:] for path in (self.directory / "logs").iterdir()
        }
        return "\n".join(f"--- {name}\n" + "\n".join(tail) for name, tail in sorted(tails.items()))

    def write_launcher(self, path):
        """Writes a program that runs a script on a host: `PATH HOST SCRIPT`."""
        cases = "".join(
            f'{name}) exec {shlex.join(host.shell())} "$2" ;;\n' for name, host in self.hosts.items()
        )
        path.write_text(
            f'#!/bin/sh\ncase "${{1%.example}}" in\n{cases}*) echo "no such host" >&2; exit 2 ;;\nesac\n'
        )
        path.chmod(0o755)


def _ip(network, *commands):
    with network:
        subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def build_package(directory):
    """Builds the Debian package. Its program starts the binary under test, which is too large to compress."""
    stage, tree, scripts = directory / "stage", directory / "tree", ROOT / "deploy/package"
    completions = [f"completions/warren.{shell}" for shell in ("bash", "zsh", "fish")]
    for name in ("warren", "man/warren.1.gz", "doc/LICENSE", *completions):
        (stage / name).parent.mkdir(parents=True, exist_ok=True)
        (stage / name).touch()
    (stage / "warren").write_text('#!/bin/bash\nexec -a "$0" /opt/warren "$@"\n')
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    package = directory / f"warren_{version}_amd64.deb"
    subprocess.run([scripts / "tree.sh", stage, tree], check=True)
    subprocess.run([scripts / "deb.sh", tree, version, "all", "2.28", package], check=True)
    return package
