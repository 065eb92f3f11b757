"""MQTT clients written by others: publisher and subscriber on different nodes, one of which is killed."""

import asyncio
import os
import queue
import shutil
import subprocess
import threading
from pathlib import Path

import aiomqtt
import paho.mqtt.client as paho
import pytest
from kit.cluster import Cluster
from kit.mqtt import speak_mqtt
from kit.programs import Program
from kit.wait import eventually

HERE = Path(__file__).resolve().parent
CACHE = Path(os.environ.get("WARREN_CACHE", Path.home() / ".cache/warren"))
HOST = "127.0.0.1"
HALF = 20


@pytest.fixture
def nodes(binary, tmp_path):
    """Three nodes for one test; the first two serve the subscriber, the last the publisher."""
    with speak_mqtt(Cluster(binary, tmp_path)) as cluster:
        yield cluster.nodes


def kill(node):
    node.kill()
    assert not node.running


def paho_client(name, version, **options):
    client = paho.Client(paho.CallbackAPIVersion.VERSION2, name, protocol=version, **options)
    client.username_pw_set("guest", "guest")
    return client


@pytest.mark.parametrize("version", [paho.MQTTv311, paho.MQTTv5])
def test_paho_gets_everything_though_its_node_dies(nodes, version):
    old = version == paho.MQTTv311
    got, connected = queue.Queue(), threading.Semaphore(0)
    subscriber = paho_client("paho", version, **({"clean_session": False} if old else {}))
    subscriber.on_message = lambda _client, _data, message: got.put(message.payload)

    def on_connect(client, _data, _flags, reason, _properties):
        assert reason == 0
        client.subscribe("paho/#", qos=2)

    subscriber.on_connect = on_connect
    subscriber.on_subscribe = lambda *_: connected.release()
    options = {}
    if not old:
        expiry = paho.Properties(paho.PacketTypes.CONNECT)
        expiry.SessionExpiryInterval = 600
        options = {"clean_start": False, "properties": expiry}
    subscriber.connect(HOST, nodes[0].mqtt_port, **options)
    subscriber.loop_start()
    assert connected.acquire(timeout=20)
    publisher = paho_client("", version)
    publisher.connect(HOST, nodes[2].mqtt_port)
    publisher.loop_start()

    def publish(numbers):
        for number in numbers:
            publisher.publish(f"paho/{number}", str(number), qos=2).wait_for_publish(20)

    publish(range(HALF))
    first = [got.get(timeout=20) for _ in range(HALF)]
    kill(nodes[0])
    publish(range(HALF, 2 * HALF))
    subscriber.loop_stop()
    subscriber.connect(HOST, nodes[1].mqtt_port, **options)
    subscriber.loop_start()
    rest = [got.get(timeout=60) for _ in range(HALF)]
    assert first + rest == [b"%d" % number for number in range(2 * HALF)]
    assert got.empty()
    for client in (subscriber, publisher):
        client.disconnect()
        client.loop_stop()


def test_aiomqtt_gets_everything_though_its_node_dies(nodes):
    async def receive(node, last, ready=None):
        login = {"username": "guest", "password": "guest", "identifier": "aiomqtt"}
        async with aiomqtt.Client(HOST, node.mqtt_port, clean_session=False, **login) as client:
            await client.subscribe("aiomqtt", qos=1)
            if ready:
                ready.set()
            got = []
            async for message in client.messages:
                got.append(message.payload)
                if message.payload == b"%d" % last:
                    return got

    async def converse():
        ready = asyncio.Event()
        subscriber = asyncio.create_task(receive(nodes[0], HALF - 1, ready))
        await ready.wait()
        async with aiomqtt.Client(HOST, nodes[2].mqtt_port, username="guest", password="guest") as publisher:
            for number in range(HALF):
                await publisher.publish("aiomqtt", str(number), qos=1)
            first = await asyncio.wait_for(subscriber, 30)
            kill(nodes[0])
            for number in range(HALF, 2 * HALF):
                await publisher.publish("aiomqtt", str(number), qos=1)
        return first, await asyncio.wait_for(receive(nodes[1], 2 * HALF - 1), 60)

    first, rest = asyncio.run(converse())
    published = [b"%d" % number for number in range(2 * HALF)]
    assert first == published[:HALF]
    # Messages whose acks were not yet logged when the node died come again, before the new ones.
    assert rest[-HALF:] == published[HALF:]
    assert set(rest[:-HALF]) <= set(first)


@pytest.mark.parametrize("version", ["mqttv31", "mqttv311", "mqttv5"])
def test_mosquittos_programs_get_everything_though_a_node_dies(nodes, version):
    if shutil.which("mosquitto_sub") is None:
        pytest.skip("mosquitto_sub is missing: install mosquitto-clients")
    common = ["-u", "guest", "-P", "guest", "-V", version, "-h", HOST]

    def publish(text, *options):
        command = ["mosquitto_pub", *common, "-p", str(nodes[2].mqtt_port), "-t", "m", "-m", text, *options]
        subprocess.run(command, check=True, timeout=60)

    def subscriber(node, count):
        lasting = ["-c", "-i", "mosquitto", *(["-x", "600"] if version == "mqttv5" else [])]
        command = [
            "mosquitto_sub",
            *common,
            *lasting,
            "-p",
            str(node.mqtt_port),
            "-t",
            "m",
            "-q",
            "2",
            "-C",
            count,
        ]
        return Program(command)

    publish("retained", "-q", "1", "-r")
    first = subscriber(nodes[0], "3")
    first.expect("retained")
    publish("one", "-q", "2")
    # MQTT orders only messages of the same QoS: this client prints QoS 2 at PUBREL, and QoS 1 on arrival.
    first.expect("one")
    publish("two", "-q", "1")
    assert first.finish() == ["retained", "one", "two"]
    kill(nodes[0])
    publish("three", "-q", "2")
    # The last message before may come again: the program ends before it has acknowledged it.
    second = subscriber(nodes[1], "100")
    second.expect("three")
    second.expect("retained")
    second.kill()


@pytest.mark.parametrize("version", [4, 5])
def test_mqttjs_gets_everything_though_its_node_dies(nodes, version):
    modules = CACHE / "mqttjs/node_modules"
    if shutil.which("node") is None:
        pytest.skip("node is missing: ./warren.sh test installs it")
    if not (modules / "mqtt").is_dir():
        pytest.skip(f"{modules} has no mqtt: ./warren.sh test installs it")
    ports = f"{nodes[0].mqtt_port},{nodes[1].mqtt_port}"
    command = ["node", HERE / "mqttjs/client.js", nodes[2].mqtt_port, ports, "js", 2 * HALF, version]
    client = Program(command, {"NODE_PATH": str(modules)})
    try:
        client.expect("half")
        eventually(lambda: nodes[0].running, "the subscriber's node runs")
        kill(nodes[0])
        client.expect("connected again")
        assert client.finish(timeout_s=60)[-1] == "done"
    finally:
        client.kill()
