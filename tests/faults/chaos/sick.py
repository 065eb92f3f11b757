"""One node is sick: its disk, its memory, its processor, its links. The clients of the others must not
notice, and it gets well by itself."""

import contextlib
import time

from kit import amqp
from kit.wait import eventually

from .waits import OneByOne
from .workload import Consumer, Publisher

BACKS_OFF_S = 15.0  # after so long, a sick node leads nothing
WELL_AGAIN_S = 180.0
MEMORY_MAX = 400 << 20  # of a healthy node; about 100 MiB without a sick one
WATERMARK = "500MB"
BEHIND_MAX = 200  # entries of a shard that are on their way under this load
FLOW = "chaos-flow"
AWAY = "away"  # the kind of trouble of a node that is not in contact


class Watch:
    """Clients at each healthy node, and what the sick one costs them."""

    def __init__(self, world, flow):
        self.world, self.lab = world, world.lab
        self.victim = world.leader()
        self.healthy = self.lab.others(self.victim)
        self.publishers = [self.publish_at(node) for node in self.healthy]
        self.wrong = []
        self.memory = self.log = 0
        self.began = time.monotonic()
        self._flow(flow)

    def publish_at(self, node):
        number = 500 + node.number
        return self.world.add(OneByOne(number, node, list(self.world.queues), self.world.history))

    def _flow(self, rate):
        """So many messages of 65 kB a second through the healthy nodes, of which the sick one should have a
        copy: what is kept for it shows."""
        world, healthy = self.world, self.healthy
        client = amqp.Client(*healthy[0].address, timeout_s=30).login()
        client.channel(1)
        # New queues go to the shards with the fewest.
        queue, *others = self._declared_until_one_fits(client)
        for other in others:
            client.call(1, "queue.delete", queue=other)
        client.close()
        world.queues.append(queue)
        dice = world.random
        world.add(Publisher(400, queue, healthy, world.history, dice.random(), rate, 100, (40_000, 90_000)))
        world.add(Consumer("flow consumer", queue, healthy, world.history, dice.random(), 50, 0.0, 0.0, 0.0))

    def _declared_until_one_fits(self, client):
        """The names of new queues. The first is led by a healthy node, and the victim has a replica."""
        names = []
        while True:
            names.insert(0, f"{FLOW}-{len(names)}")
            client.declare(1, names[0], durable=True)
            told = self.lab.ask(f"/api/queues/%2F/{names[0]}", self.healthy)
            if told["leader"] != self.victim.name and self.victim.name in told["members"]:
                return names

    def fail(self, text):
        self.wrong.append(text)
        self.world.note(f"WRONG: {text}")

    def troubles(self, asked):
        """What a node's list of nodes says of each that is not well: its name and the kinds."""
        # One that is cut off waits for the others' figures.
        found = {}
        for node in asked.http("/api/nodes", timeout_s=20):
            kinds = [trouble["kind"] for trouble in node.get("troubles", [])]
            # One that is cut off itself finds all others away.
            if not node["running"] and node["name"] == self.victim.name:
                kinds.append(AWAY)
            if kinds:
                found[node["name"]] = kinds
        return found

    def led(self):
        """How many groups the victim leads, as a healthy node sees it."""
        groups = self.lab.ask("/api/warren/shards", self.healthy)
        return sum(group["leader"] == self.victim.name for group in groups)

    def measure(self):
        self.memory = max(self.memory, *(node.resident_bytes() for node in self.healthy))
        self.log = max(self.log, *(node.log_bytes() for node in self.healthy))

    def sick(self, kinds, seconds, asked=None):
        """Looks on for so long: one of these troubles must show, and the victim soon leads nothing."""
        began, name, seen, leads = time.monotonic(), self.victim.name, set(), []
        while (now := time.monotonic() - began) < seconds:
            self.measure()
            found = self.troubles(asked or self.healthy[0])
            seen.update(found.pop(name, ()))
            for other, own in found.items():
                self.wrong.append(f"{other} has troubles of its own: {own}")
            leads.append((now, self.led()))
            time.sleep(0.5)
        if seen.isdisjoint(kinds):
            self.fail(f"no trouble {kinds} of {name} was listed in {seconds:.0f} s, only {sorted(seen)}")
        self.world.note(f"{name} leads {self._changes(leads)}")
        late = [count for at, count in leads if at >= min(BACKS_OFF_S, seconds - 2) and count]
        if late:
            self.fail(f"{name} leads {max(late)} groups though it is sick")

    @staticmethod
    def _changes(leads):
        before, told = None, []
        for at, count in leads:
            if count != before:
                told.append(f"{count} after {at:.0f} s")
            before = count
        return ", ".join(told)

    def well_again(self):
        """The victim must become whole without help, and lead again."""
        began, last = time.monotonic(), "nothing"

        def is_whole():
            nonlocal last
            missing = self.missing()
            last = missing or last
            return not missing

        eventually(is_whole, f"{self.victim} is whole again", WELL_AGAIN_S, every_s=0.5)
        self.world.note(f"{self.victim} is whole after {time.monotonic() - began:.0f} s; it missed {last}")
        eventually(self.led, f"{self.victim} leads again", WELL_AGAIN_S, every_s=0.5)
        self.world.note(f"{self.victim} leads after {time.monotonic() - began:.0f} s")

    def missing(self):
        """What the cluster lacks to be whole; an empty text if nothing."""
        for node in self.lab.nodes:
            if not node.is_ready():
                return f"{node}'s readiness"
            if troubles := self.troubles(node):
                return f"an end of {troubles}, as {node} has it"
            for group in node.http("/api/warren/shards"):
                behind = group["lag"] if group["leader"] == node.name else {}
                for follower, entries in behind.items():
                    if entries is None or entries > BEHIND_MAX:
                        return f"{entries} entries of shard {group['name']} at {follower}"
        return ""

    def judge(self, fault):
        for publisher in self.publishers:
            publisher.stopping.set()
        for publisher in self.publishers:
            publisher.join(40)
            self.wrong += publisher.broken()
            self.world.note(f"{publisher.node}: {publisher.summary()}")
            self.world.note(f"    before: {publisher.summary(until=fault.start)}")
        self.world.note(f"most memory {self.memory >> 20} MiB, most log {self.log >> 20} MiB")
        if self.memory > MEMORY_MAX:
            self.wrong.append(f"a healthy node takes {self.memory >> 20} MiB of memory")
        if self.wrong:
            raise AssertionError("; ".join(dict.fromkeys(self.wrong)))


@contextlib.contextmanager
def _one_sick(world, what, flow=20):
    """A calm cluster with its clients; whoever enters makes the victim sick, and well; then all is judged."""
    watch = Watch(world, flow)
    world.calm()
    world.note(f"{watch.victim} leads {watch.led()} groups")
    fault = world.fault(what, [watch.victim])
    yield watch
    try:
        watch.well_again()
    except AssertionError as error:
        watch.fail(str(error))
    world.ends(fault)
    world.calm()
    watch.judge(fault)


def low_disk_one(world):
    """Something else fills the disk of one node, whose own clients go on through it."""
    with _one_sick(world, "low on disk") as watch:
        own = watch.publish_at(watch.victim)
        watch.victim.fill_disk(leave_mb=250)
        watch.sick({"low_disk"}, 40)
        confirmed = len(own.waits)
        watch.sick({"low_disk"}, 10)
        if len(own.waits) < confirmed + 10:
            watch.fail(f"publishers at {watch.victim} stand still")
        own.stopping.set()
        watch.victim.free_disk()


def _publish_until_told(client):
    """Publishes until the node says something, and returns that."""
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        client.publish(1, "", "hoard", b"waits")
        with contextlib.suppress(TimeoutError):
            return client.recv(timeout_s=0.1)
    raise AssertionError("a publisher at the node that is low on memory is not blocked")


def low_memory_one(world):
    """One node is above its memory watermark, and only its own publishers wait."""
    with _one_sick(world, "low on memory") as watch:
        own = amqp.Client(*watch.victim.address, timeout_s=30).login()
        own.channel(1)
        own.declare(1, "hoard")
        # A backlog would not raise the alarm, because it moves to the disk.
        watch.victim.set_memory_watermark("1MB")
        got = _publish_until_told(own)
        if not got.reason.startswith("low on memory"):
            watch.fail(f"a publisher at the node that is low on memory is told: {got.reason}")
        watch.sick({"low_memory"}, 30)
        watch.victim.set_memory_watermark(WATERMARK)
        own.expect("connection.unblocked", 0)
        own.call(1, "queue.delete", queue="hoard")
        own.abort()


def slow_disk_long(world):
    """Each sync of one node's disk takes 300 ms, for 75 s."""
    with _one_sick(world, "a sync takes 300 ms", flow=120) as watch:
        watch.victim.disk("sync-slow", 300)
        watch.sick({"slow_disk"}, 75)
        watch.victim.disk("well")


def stalling_disk(world):
    """The volume of one node stands still for 10 s each minute."""
    with _one_sick(world, "the disk stalls each minute", flow=120) as watch:
        for turn in range(3):
            if turn:
                world.calm(50)
            watch.victim.disk("sync-hang")
            watch.sick({"slow_disk"}, 10)
            watch.victim.disk("well")


def starved_node(world):
    """Others take the processor from one node: it runs for 10 ms of each 200."""
    with _one_sick(world, "runs for 5% of the time") as watch:
        watch.victim.starve()
        watch.sick({"slow_node"}, 40)
        watch.victim.resume()


def half_lost(world):
    """Half of the packets between one node and the others are lost."""
    with _one_sick(world, "half of its packets are lost") as watch:
        world.lab.lossy([watch.victim], 50, both=True)
        watch.sick({"slow_node", AWAY}, 40)
        world.lab.heal()


def cut_off_node(world):
    """One node does not reach the others, and its clients reach it: it sends them away."""
    with _one_sick(world, "cut off from the others") as watch:
        client = amqp.Client(*watch.victim.address, timeout_s=5).login()
        world.lab.cut([watch.victim], watch.healthy)
        watch.sick({"cut_off"}, 30, asked=watch.victim)
        if watch.victim.is_ready():
            watch.fail(f"{watch.victim} says that it is ready")
        try:
            world.note(f"its client was told: {client.expect('connection.close', 0).reply_text}")
        except (TimeoutError, amqp.ClosedByPeer) as error:
            watch.fail(f"a client of {watch.victim} is not told to go: {error}")
        world.lab.heal()


# Each with what its cluster needs besides.
ALL = {
    low_disk_one: dict(options=("--disk-free-limit", "300MB")),
    low_memory_one: dict(options=("--memory-high-watermark", WATERMARK)),
    slow_disk_long: dict(disk_mb=700),
    stalling_disk: dict(disk_mb=700),
    starved_node: {},
    half_lost: {},
    cut_off_node: {},
}
