"""Runs the image without a container engine: its files and its Dockerfile's settings, in namespaces.

Needs root. A container has a network of its own, so it uses the default ports. The test connects to them
inside `with container.network:`.
"""

import contextlib
import ctypes
import os
import re
import runpy
import shlex
import shutil
import signal
import subprocess
from pathlib import Path

from .cluster import READY_TIMEOUT_S, ROOT, _die_with_parent
from .wait import eventually

DOCKER = ROOT / "deploy/docker"


def has_namespaces():
    """Whether this process may create the namespaces of a container."""
    probe = ["unshare", "--mount", "--net", "--uts", "--pid", "--fork", "--mount-proc", "true"]
    return subprocess.run(probe, capture_output=True, check=False).returncode == 0


class Image:
    """The image's files and settings, with `binary` as its program."""

    def __init__(self, binary, directory):
        self.root = directory / "root"
        subprocess.run([DOCKER / "rootfs.sh", os.devnull, self.root], check=True)
        described = runpy.run_path(str(DOCKER / "image.py"))["described"]
        self.config = described((DOCKER / "Dockerfile").read_text(), "test")
        # A debug build is large and needs more libraries than a release, so these files are mounted.
        libraries = re.findall(r"/\S+", subprocess.check_output(["ldd", binary], text=True))
        self.program = {"/usr/bin/warren": Path(binary).resolve()}
        self.program |= {path: path for path in libraries if not os.path.lexists(f"{self.root}{path}")}


class Network:
    """A network namespace with only loopback. Sockets and processes created inside `with` belong to it."""

    def __init__(self):
        self._outer = []
        script = "ip link set lo up && echo up && exec cat"
        command = ["unshare", "--net", "sh", "-c", script]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
            assert holder.stdout.readline() == b"up\n", "failed to create a network namespace"
            self._namespace = os.open(f"/proc/{holder.pid}/ns/net", os.O_RDONLY)
        self.path = f"/proc/{os.getpid()}/fd/{self._namespace}"  # for `ip link ... netns`

    def __enter__(self):
        self._outer.append(os.open("/proc/thread-self/ns/net", os.O_RDONLY))
        _join(self._namespace)
        return self

    def __exit__(self, *_):
        outer = self._outer.pop()
        _join(outer)
        os.close(outer)

    def __del__(self):
        os.close(self._namespace)


def _join(namespace):
    if ctypes.CDLL(None, use_errno=True).setns(namespace, 0):
        raise OSError(ctypes.get_errno(), "failed to join a network namespace")


class Container:
    """As `docker create`. Its files survive `stop` and `start`; another container shares only the mounts.

    `mounts` maps a path in the container, with an optional `:ro`, to a file or directory of the test's.
    `hosts` maps names to addresses. Containers that are given the same `network` can connect to each other.
    """

    http_port = 15672  # for `kit.http`

    def __init__(self, image, directory, *, command=None, entrypoint=None, variables=None, mounts=None,
                 user=None, groups=(), hostname="box", hosts=None, network=None,
                 read_only=False):  # fmt: skip
        self.image, self.root, self.log_path = image, directory / "root", directory / "log"
        config = image.config
        self.command = [
            *(entrypoint or config["Entrypoint"]),
            *(command or ([] if entrypoint else config["Cmd"])),
        ]
        self.variables = {"HOSTNAME": hostname, **dict(pair.split("=", 1) for pair in config["Env"])}
        self.variables |= variables or {}
        self.user, self.groups = user or config.get("User", "0:0"), groups
        self.hostname, self.network, self.read_only = hostname, network or Network(), read_only
        self.process = None
        subprocess.run(["cp", "-a", image.root, self.root], check=True)
        # An anonymous volume is a mount point that starts with the image's content.
        self.mounts = {path: self.path(path) for path in config.get("Volumes", {})} | (mounts or {})
        hosts = {"localhost": "127.0.0.1", hostname: "127.0.0.1"} | (hosts or {})
        self.write("/etc/hosts", "".join(f"{address} {name}\n" for name, address in hosts.items()))
        self.write("/etc/hostname", hostname + "\n")

    def path(self, inside):
        """The location of one of the container's own files. It does not follow mounts."""
        return self.root / inside.lstrip("/")

    def write(self, inside, text, mode=0o644):
        """As `docker cp`: the file belongs to root."""
        path = self.path(inside)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(mode)

    def start(self, ready="Server startup complete"):
        """Runs the command as process 1, and waits for the pattern `ready` in its log unless that is None."""
        steps = [["hostname", self.hostname], ["mount", "--bind", self.root, self.root]]
        mounts = {f"{path}:ro": source for path, source in self.image.program.items()}
        mounts |= {f"/dev/{name}": f"/dev/{name}" for name in ("null", "zero", "random", "urandom")}
        for point, source in sorted((mounts | self.mounts).items(), key=lambda mount: mount[0].split(":")[0]):
            inside, _, mode = point.partition(":")
            target = self.path(inside)
            if Path(source).is_dir():
                steps.append(["mkdir", "-p", target])
            else:
                steps += [["mkdir", "-p", target.parent], ["touch", target]]
            steps.append(["mount", "--bind", "-o", mode or "rw", source, target])
        steps.append(["mount", "-t", "proc", "proc", self.path("/proc")])
        if self.read_only:
            steps.append(["mount", "-o", "remount,bind,ro", self.root])
        steps.append(["exec", *self._inside(self.command, self.user, {})])
        script = "\n".join(shlex.join(map(str, step)) for step in steps)
        # A change of user cancels the parent-death signal. Root's outer namespace ends the inner one.
        nested = ["unshare", "--pid", "--kill-child"] * 2
        with self.network, self.log_path.open("w") as log:
            self.process = subprocess.Popen(
                [*nested, "--mount", "--uts", "sh", "-ec", script],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, preexec_fn=_die_with_parent,
            )  # fmt: skip
        eventually(
            lambda: not self.running() or os.path.samefile(f"/proc/{self._pid()}/root", self.root), "chroot"
        )
        if ready is not None:
            self.wait_for_log(ready)
        return self

    def running(self):
        return self.process is not None and self.process.poll() is None

    def log(self):
        """Standard output and standard error since the last start."""
        return self.log_path.read_text() if self.process else ""

    def wait_for_log(self, pattern):
        eventually(lambda: not self.running() or re.search(pattern, self.log()), pattern, READY_TIMEOUT_S)
        assert re.search(pattern, self.log()), f"the container exited with {self.process.poll()}"

    def exec(self, command, *, status=0, user=None, variables=None, stdin=""):
        """As `docker exec`; a string runs in `sh -c`. Asserts the exit status unless `status` is None."""
        command = ["sh", "-c", command] if isinstance(command, str) else command
        enter = ["nsenter", f"--target={self._pid()}", "--mount", "--net", "--uts", "--pid"]
        line = [*enter, *self._inside(command, user or self.user, variables or {})]
        done = subprocess.run(line, input=stdin, capture_output=True, text=True, timeout=100, check=False)
        assert status in (None, done.returncode), (command, done.returncode, done.stdout, done.stderr)
        return done

    def wait(self):
        """The exit status of the command."""
        return self.process.wait(timeout=READY_TIMEOUT_S)

    def stop(self, how=signal.SIGTERM):
        """Signals process 1, and returns its exit status."""
        if self.running():
            with contextlib.suppress(OSError):
                os.kill(self._pid(), how)
        return self.wait()

    def remove(self):
        """As `docker rm --force --volumes`."""
        if self.process:
            self.stop(signal.SIGKILL)
        shutil.rmtree(self.root, ignore_errors=True)

    def _pid(self):
        pid = self.process.pid
        for _ in range(2):
            found = subprocess.run(["pgrep", "-P", str(pid)], capture_output=True, check=False).stdout.split()
            if not found:
                raise ProcessLookupError("the container is not running")
            pid = int(found[0])
        return pid

    def _inside(self, command, user, variables):
        name, _, group = user.partition(":")
        accounts = [line.split(":") for line in self.path("/etc/passwd").read_text().splitlines()]
        known = (
            (account[2], account[3], account[5]) for account in accounts if name in (account[0], account[2])
        )
        uid, gid, home = next(known, (name, "0", "/"))
        variables = {"HOME": home} | self.variables | variables
        return [
            "chroot", f"--userspec={uid}:{group or gid}", f"--groups={','.join(map(str, self.groups))}",
            self.root, "/bin/sh", "-c", 'cd "$0" && exec /bin/env -i "$@"',
            self.image.config.get("WorkingDir", "/"),
            *(f"{key}={value}" for key, value in variables.items()), *command,
        ]  # fmt: skip
