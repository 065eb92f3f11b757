"""Kubernetes on this machine: its real programs with one node, in namespaces of their own.

Nothing outside them changes, and all of it ends with the first process."""

import contextlib
import copy
import ctypes
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import yaml

from ..certificates import Authority
from ..wait import eventually

HERE = Path(__file__).resolve().parent
DEPLOY = HERE.parents[2] / "deploy"
PROGRAMS = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy", "kubectl"]
PROGRAMS += ["helm", "coredns", "kubelet", "containerd", "ctr", "runc", "iptables", "conntrack"]
PLUGINS = Path("/usr/lib/cni")
NEW_NETWORK = 0x40000000
VOLUMES = 40
# The machine-wide settings that a kubelet writes unless start.sh prevents it.
SYSCTLS = ["vm/overcommit_memory", "vm/panic_on_oom", "kernel/panic", "kernel/panic_on_oops"]
SYSCTLS += ["kernel/keys/root_maxkeys", "kernel/keys/root_maxbytes"]


def sysctls():
    """The machine's values of SYSCTLS."""
    return {name: Path("/proc/sys", name).read_text() for name in SYSCTLS}


def missing():
    """What has to be installed first."""
    found = [name for name in PROGRAMS if not shutil.which(name)]
    return found + ([] if PLUGINS.exists() else [str(PLUGINS)])


def _groups():
    """The control groups of pods, which outlive them."""
    groups = Path("/sys/fs/cgroup")
    return {*groups.glob("k8s.io/*/"), *groups.glob("*/k8s.io/*/")}


class Kubernetes:
    """One node, ready for pods, with volumes to claim; the namespace `queues` is there and meant."""

    def __init__(self):
        # Short, for the sockets in it, and on a disk, for the layers of images.
        self.home = Path(tempfile.mkdtemp(prefix="warren-kubernetes-", dir="/var/tmp"))
        self.process, self.groups_before = None, _groups()
        self.sysctls_before = sysctls()

    def __enter__(self):
        home = self.home
        shutil.copytree(HERE / "files", home, dirs_exist_ok=True)
        for file in filter(Path.is_file, home.iterdir()):
            file.write_text(file.read_text().replace("HOME", str(home)))
        authority = Authority(home, "kubernetes")
        names = "IP:10.55.0.1,IP:10.96.0.1,DNS:kubernetes.default.svc"
        authority.issue("api", "/CN=kubernetes", san=names, kind="rsa")
        authority.issue("accounts", "/CN=accounts", kind="rsa")
        apart = ["unshare", "--net", "--pid", "--mount", "--fork", "--kill-child", "--mount-proc"]
        environment = {**os.environ, "KUBECONFIG": str(home / "config")}
        with (home / "start.log").open("wb") as log:
            self.process = subprocess.Popen(
                [*apart, HERE / "start.sh"], cwd=home, env=environment, stdout=log, stderr=log
            )
        try:
            eventually(lambda: self.kubectl("get", "nodes", check=False).count(" Ready"), "a node", 300, 2)
            self._make_room()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        for group in _groups() - self.groups_before:
            # Of another Kubernetes, if it is in use.
            with contextlib.suppress(OSError):
                group.rmdir()
        shutil.rmtree(self.home, ignore_errors=True)

    def _make_room(self):
        """A namespace, and volumes to claim: no program here makes them when they are wanted."""
        self.kubectl("create", "namespace", "queues")
        self.kubectl("label", "namespace", "queues", "pod-security.kubernetes.io/enforce=restricted")
        kind, volume = yaml.safe_load_all((HERE / "volumes.yaml").read_text())
        objects = [kind]
        for number in range(VOLUMES):
            folder = self.home / f"volumes/{number}"
            folder.mkdir(parents=True)
            one = copy.deepcopy(volume)
            one["metadata"]["name"] = f"volume-{number}"
            one["spec"]["local"]["path"] = str(folder)
            objects.append(one)
        self.apply(objects)

    def _inside(self):
        """A process that has Kubernetes' namespaces: `unshare` itself has not."""
        found = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
        assert found, f"Kubernetes has ended: {(self.home / 'start.log').read_text()[-2000:]}"
        return found[0]

    def run(self, *command, check=True, given=None):
        """The output of a program in Kubernetes' namespaces."""
        done = self.attempt(*command, given=given)
        assert done.returncode == 0 or not check, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout

    def attempt(self, *command, given=None):
        """Runs a program in Kubernetes' namespaces, and returns the completed process."""
        inside = ["nsenter", "--target", self._inside(), "--net", "--pid", "--mount", f"--wdns={self.home}"]
        environment = {**os.environ, "KUBECONFIG": str(self.home / "config")}
        return subprocess.run(
            [*inside, *map(str, command)],
            input=given,
            capture_output=True,
            text=True,
            env=environment,
            check=False,
        )

    @contextlib.contextmanager
    def api_outage(self):
        """Blocks the pods' access to the API server, by a rule in Kubernetes' own network namespace."""
        rule = [
            "INPUT",
            "--source",
            "10.244.0.0/16",
            "--protocol",
            "tcp",
            "--dport",
            "6443",
            "--jump",
            "DROP",
        ]
        self.run("iptables", "--insert", *rule)
        try:
            yield
        finally:
            self.run("iptables", "--delete", *rule)

    def kubectl(self, *arguments, **options):
        return self.run("kubectl", *arguments, **options)

    def apply(self, objects):
        text = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
        return self.kubectl("apply", "--filename", "-", given=text)

    def load_image(self, program, tag):
        """Builds the release image with this program and the libraries that it needs, and imports it."""
        root, docker = self.home / "image", DEPLOY / "docker"
        if not root.exists():
            self._do("sh", docker / "rootfs.sh", program, root)
            # The container that holds a pod's namespaces only has to keep running.
            pause = self.home / "pause"
            pause.mkdir()
            shutil.copy(docker / "image.py", pause)
            (pause / "Dockerfile").write_text('\nFROM scratch\nENTRYPOINT ["/bin/sleep", "2000000000"]\n')
            (root / "usr/bin/warren").unlink()
            self._import(pause, root, "pause")
        self._do("strip", "-o", root / "usr/bin/warren", program)
        for line in self._do("ldd", program).splitlines():
            path = Path(line.partition("=> ")[2].split(" ")[0])
            if path.is_absolute() and not list((root / "usr/lib").rglob(path.name)):
                shutil.copy(path, root / "usr/lib")
        self._import(docker, root, tag)

    def _import(self, tool, root, tag):
        archive = self.home / f"{tag}.tar"
        self._do(sys.executable, tool / "image.py", root, tag, archive)
        socket = self.home / "containerd.sock"
        self.run("ctr", "--address", socket, "--namespace", "k8s.io", "images", "import", archive)
        archive.unlink()

    def _do(self, *command):
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout

    @contextlib.contextmanager
    def network(self):
        """Within it this thread, and those that it starts, reach pods and services."""
        libc = ctypes.CDLL(None, use_errno=True)
        own = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        theirs = os.open(f"/proc/{self._inside()}/ns/net", os.O_RDONLY)
        try:
            assert libc.setns(theirs, NEW_NETWORK) == 0, os.strerror(ctypes.get_errno())
            yield
        finally:
            libc.setns(own, NEW_NETWORK)
            os.close(own)
            os.close(theirs)
