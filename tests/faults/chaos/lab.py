"""A cluster with a network and disks that can be broken: each node in a network namespace of its own, behind
one bridge, its data on an ext4 file system of its own in a loop device. Needs root. What it makes is undone
by `close`. Call `isolate_network` first, because every lab uses the same addresses."""

import atexit
import contextlib
import ctypes
import fcntl
import os
import shutil
import struct
import subprocess
import sys
from pathlib import Path

from kit import faketime
from kit.cluster import Cluster, Node, _die_with_parent

HERE = Path(__file__).resolve().parent
LIBC = ctypes.CDLL(None, use_errno=True)
CLONE_NEWNET = 0x40000000
PR_SET_PDEATHSIG = 1
# From the kernel's ext4.h; 2: without writing the journal, as when the power goes.
EXT4_IOC_SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2
AMQP, HTTP, CLUSTER, METRICS = 5672, 15672, 25672, 15692
REGIONS = ("east", "west")

DISK_MODES = {
    "well": 0, "sync-eio": 1, "write-eio": 2, "write-enospc": 3, "sync-slow": 4, "read-eio": 5,
    "write-torn": 6,
    "sync-hang": 7,
}  # fmt: skip


# Takes the processor from a process: its pid, the seconds that it runs, the seconds that it rests.
STARVE = """
import os, signal, sys, time
pid, runs, rests = int(sys.argv[1]), float(sys.argv[2]), float(sys.argv[3])
while True:
    os.kill(pid, signal.SIGSTOP)
    time.sleep(rests)
    os.kill(pid, signal.SIGCONT)
    time.sleep(runs)
"""


def isolate_network():
    """Moves this process to a new network namespace. Call it before starting any thread.

    Its bridges, addresses and firewall rules then cannot collide with those of another run or of the host,
    and its clients have no route to anything but the lab."""
    if LIBC.unshare(CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "unshare")
    run("ip", "link", "set", "lo", "up")


def run(*command, check=True, **options):
    """Runs a command; its output is in the error if it fails."""
    done = subprocess.run([str(c) for c in command], capture_output=True, text=True, **options, check=False)
    if check and done.returncode != 0:
        raise RuntimeError(f"{' '.join(map(str, command))}: {done.stderr.strip() or done.stdout.strip()}")
    return done.stdout


def missing():
    """Why this machine has no laboratory; None if it has."""
    if os.geteuid() != 0:
        return "needs root for network namespaces and loop devices"
    for tool in ("ip", "nft", "losetup", "mkfs.ext4", "mount", "tc"):
        if shutil.which(tool) is None:
            return f"needs the program '{tool}'"
    return None


class LabNode(Node):
    """A node in its own network namespace, with a disk and a clock that can fail."""

    ready_timeout_s = 120.0

    def __init__(self, lab, number):
        self.number = number
        self.host = self.ip = f"{lab.network}.{number}"
        options = ["--guest-loopback-only", "false", *lab.options]
        name, ports = f"{lab.region or 'n'}{number}", (AMQP, CLUSTER, HTTP, METRICS)
        super().__init__(lab, name, lab.directory, options=options, ports=ports)
        self.namespace, self.veth = f"{lab.tag}n{number}", f"{lab.tag}v{number}"
        self.interface = f"{lab.tag}i{number}"
        self.image, self.mount = lab.images / f"{lab.tag}n{number}.img", lab.directory / f"n{number}"
        self.data = self.mount / "data"
        self.control = lab.directory / f"n{number}.fault"
        self.clock = lab.directory / f"n{number}.clock"
        self.starver, self.loop = None, None
        # As in production, a node without data first waits for an existing cluster.
        self.variables = {}

    def __repr__(self):
        return self.name

    @property
    def data_path(self):
        return self.data

    # The process.

    def start(self):
        lab, preload = self.cluster, []
        if lab.faultdisk:
            self.disk("well")
            preload.append(str(lab.faultdisk))
            self.variables |= {
                "WARREN_FAULTDISK": str(self.control),
                "WARREN_FAULTDISK_DIR": f"{self.mount}/",
            }
        if self.clock.exists():
            preload.append(str(lab.faketime))
            self.variables |= {
                "FAKETIME_TIMESTAMP_FILE": str(self.clock), "FAKETIME_NO_CACHE": "1",
                "DONT_FAKE_MONOTONIC": "1",
                "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            }  # fmt: skip
        if preload:
            self.variables["LD_PRELOAD"] = ":".join(preload)
        super().start()

    def _before_exec(self):
        super()._before_exec()
        self.enter_namespace()

    def enter_namespace(self):
        """Moves the calling thread to the node's network namespace."""
        namespace = os.open(f"/run/netns/{self.namespace}", os.O_RDONLY)
        try:
            if LIBC.setns(namespace, CLONE_NEWNET) != 0:
                raise OSError(ctypes.get_errno(), f"failed to enter the namespace of {self}")
        finally:
            os.close(namespace)

    def runs(self, binary):
        """Whether its process is that program."""
        return Path(f"/proc/{self.process.pid}/exe").samefile(binary)

    def starve(self, run_s=0.01, rest_s=0.19):
        """It gets the processor for a moment only, again and again, as if others took it, until `resume`."""
        turns = [sys.executable, "-c", STARVE, str(self.process.pid), str(run_s), str(rest_s)]
        # It ends with the node, which it then misses.
        self.starver = subprocess.Popen(turns, stderr=subprocess.DEVNULL, preexec_fn=_die_with_parent)
        self.paused = True

    def resume(self):
        if self.starver is not None:
            self.starver.kill()
            self.starver.wait()
            self.starver = None
        super().resume()

    def set_memory_watermark(self, size):
        command = [self.cluster.binary, "rabbitmqctl", "set_vm_memory_high_watermark", "absolute", size]
        run(*command, env={**os.environ, "WARREN_DATA_DIR": str(self.data)}, timeout=30)

    def is_ready(self):
        """Whether it serves clients. A node of a standby or of a fenced cluster does not."""
        try:
            self.http("/api/health/checks/ready-to-serve-clients", timeout_s=3.0, login=False)
            return True
        except OSError:
            return False

    # Its disk.

    def make_disk(self, megabytes):
        with open(self.image, "wb") as image:
            image.truncate(megabytes << 20)
        run("mkfs.ext4", "-q", "-F", "-m", "0", "-E", "lazy_itable_init=1,lazy_journal_init=1", self.image)
        self.loop = run("losetup", "--find", "--show", self.image).strip()
        self._mount()

    def _mount(self):
        # Nothing is written back behind our back: what is not synced stays in memory,
        # and goes with the power.
        run("mount", "-o", "commit=300", self.loop, self.mount)

    def disk(self, mode, argument=0):
        """How the disk behaves from now on; see faultdisk.c."""
        if not self.control.exists():
            self.control.write_bytes(bytes(4096))
        with open(self.control, "r+b") as control:
            control.seek(4)
            control.write(struct.pack("=I", argument))
            control.flush()
            control.seek(0)
            control.write(struct.pack("=I", DISK_MODES[mode]))

    def power_off(self, process_first=True):
        """Everything that is not on the disk is gone: the process,
        and what the system has not written yet."""
        if process_first and self.running:
            self.kill()
        where = os.open(self.mount, os.O_RDONLY)
        try:
            fcntl.ioctl(where, EXT4_IOC_SHUTDOWN, struct.pack("=I", NO_LOG_FLUSH))
        finally:
            os.close(where)
        if self.running:
            self.kill()
        run("umount", self.mount)

    def power_on(self):
        """Mounts the disk again, which replays its journal. The process is to be started then."""
        self._mount()

    def free_bytes(self):
        return shutil.disk_usage(self.mount).free

    def fill_disk(self, leave_mb):
        """Something else takes the disk, but for so much, until `free_disk`."""
        with open(self.mount / "taken", "wb") as taken:
            os.posix_fallocate(taken.fileno(), 0, self.free_bytes() - (leave_mb << 20))

    def free_disk(self):
        (self.mount / "taken").unlink(missing_ok=True)

    def log_bytes(self):
        """What its log takes of the disk."""
        total = 0
        for file in self.data.glob("**/log/*"):
            with contextlib.suppress(OSError):
                total += file.stat().st_size
        return total

    def set_clock(self, offset):
        """The node's wall clock, such as `+3600s`;
        takes effect at once if the clock was set before its start."""
        draft = self.clock.with_suffix(".new")
        draft.write_text(offset + "\n")
        draft.rename(self.clock)


class Lab(Cluster):
    """One cluster with its network and disks. As a context manager, it creates those and starts no node.

    With `disk_mb=None`, the nodes use plain directories, and disk faults are unavailable. `region`, one of
    `REGIONS`, lets a process have two labs."""

    def __init__(self, binary, directory, size=3, disk_mb=2048, options=(), region=""):
        super().__init__(binary, directory, size=0)
        self.region, self.disk_mb, self.options = region, disk_mb, list(options)
        self.tag = f"wc{os.getpid()}{region[:1]}"
        self.network = f"10.213.{1 + REGIONS.index(region) if region else 0}"
        self.bridge, self.table = f"{self.tag}b", f"{self.tag}t"
        # In memory if there is room: then one node's disk does not wait for another's, nor for the machine's.
        memory = Path("/dev/shm")
        roomy = disk_mb and memory.is_dir() and shutil.disk_usage(memory).free > size * disk_mb << 20
        self.images = memory if roomy else self.directory
        self.nodes = [LabNode(self, number) for number in range(1, size + 1)]
        self.lost = []
        self.faultdisk = self._build_faultdisk() if disk_mb else None
        self.faketime = faketime.LIBRARY

    def _build_faultdisk(self):
        if shutil.which("cc") is None:
            return None
        target = self.directory / "faultdisk.so"
        run("cc", "-shared", "-fPIC", "-O1", "-o", target, HERE / "faultdisk.c", "-ldl")
        return target

    def __enter__(self):
        atexit.register(self.close)
        try:
            self._network()
            for node in self.nodes:
                node.mount.mkdir(exist_ok=True)
                if self.disk_mb:
                    node.make_disk(self.disk_mb)
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_):
        self.close()

    def wait_ready(self):
        """Also fails if a node has exited."""
        for node in self.nodes:
            node.wait_ready()

    def close(self):
        """Undoes everything, as far as it was made."""
        atexit.unregister(self.close)
        self.destroy()
        for node in [*self.nodes, *self.lost]:
            if node.loop:
                run("umount", node.mount, check=False)
                run("losetup", "-d", node.loop, check=False)
            run("ip", "netns", "del", node.namespace, check=False)
            run("ip", "link", "del", node.veth, check=False)
            with contextlib.suppress(OSError):
                node.image.unlink()
        run("nft", "delete", "table", "bridge", self.table, check=False)
        run("ip", "link", "del", self.bridge, check=False)

    def lose(self, node):
        """Kills a node and deletes its data. It is no longer one of `nodes`, so it is never started again."""
        self.nodes.remove(node)
        self.lost.append(node)
        node.kill()
        node.wipe()

    def others(self, *some):
        return [node for node in self.nodes if node not in some]

    # The network.

    def _network(self):
        # Without an address of its own, a bridge takes the lowest of its ports', and changes it when they do.
        run("ip", "link", "add", self.bridge, "address", "02:00:00:00:00:01", "type", "bridge")
        run("ip", "addr", "add", f"{self.network}.254/24", "dev", self.bridge)
        run("ip", "link", "set", self.bridge, "up")
        for node in self.nodes:
            inside = node.interface
            run("ip", "netns", "add", node.namespace)
            run("ip", "link", "add", node.veth, "type", "veth", "peer", "name", inside)
            run("ip", "link", "set", inside, "netns", node.namespace)
            run("ip", "link", "set", node.veth, "master", self.bridge, "up")
            within = ("ip", "-n", node.namespace)
            run(*within, "link", "set", "lo", "up")
            run(*within, "addr", "add", f"{node.ip}/24", "dev", inside)
            run(*within, "link", "set", inside, "up")
        pairs = "ether type ip ip saddr . ip daddr @cut drop"
        rules = [
            f"table bridge {self.table} {{",
            "set cut { type ipv4_addr . ipv4_addr; }",
            "chain lossy { }",
        ]
        for hook in ("forward", "input", "output"):
            drop = f"{pairs}; jump lossy" if hook == "forward" else pairs
            rules.append(f"chain {hook} {{ type filter hook {hook} priority 0; {drop}; }}")
        run("nft", "-f", "-", input="\n".join([*rules, "}"]))

    def cut(self, sources, targets, both=True):
        """Nothing gets from `sources` to `targets` any more, nor back if `both`. Connections stay open."""
        pairs = {(a.ip, b.ip) for a in sources for b in targets}
        if both:
            pairs |= {(b, a) for a, b in pairs}
        elements = ", ".join(f"{a} . {b}" for a, b in sorted(pairs))
        run("nft", "add", "element", "bridge", self.table, "cut", f"{{ {elements} }}")

    def uncut(self, sources, targets):
        """Undoes one `cut` in both directions, and leaves the other faults in place."""
        elements = ", ".join(f"{a.ip} . {b.ip}, {b.ip} . {a.ip}" for a in sources for b in targets)
        run("nft", "delete", "element", "bridge", self.table, "cut", f"{{ {elements} }}")

    def cut_clients(self, nodes):
        """The clients do not reach these nodes, nor hear them."""
        clients = f"{self.network}.254"
        elements = ", ".join(f"{clients} . {n.ip}, {n.ip} . {clients}" for n in nodes)
        run("nft", "add", "element", "bridge", self.table, "cut", f"{{ {elements} }}")

    def heal(self):
        """The network is whole."""
        run("nft", "flush", "set", "bridge", self.table, "cut")
        run("nft", "flush", "chain", "bridge", self.table, "lossy")
        for node in self.nodes:
            run("tc", "qdisc", "del", "dev", node.veth, "root", check=False)

    def lossy(self, nodes, percent=15, both=False):
        """So many of a hundred packets from these nodes to others are lost, and back if `both`."""
        addresses = f"{{ {', '.join(n.ip for n in nodes)} }}"
        for end in ("saddr", "daddr") if both else ("saddr",):
            run("nft", "add", "rule", "bridge", self.table, "lossy", "ether type ip ip", end, addresses,
                "numgen random mod 100 <", percent, "drop")  # fmt: skip

    def slow(self, nodes, rate="3mbit", latency="400ms"):
        """A narrow link to these nodes, with a queue before it: delay, and loss where it overflows."""
        for node in nodes:
            run("tc", "qdisc", "replace", "dev", node.veth, "root", "tbf", "rate", rate, "burst", "16kb",
                "latency", latency)  # fmt: skip
