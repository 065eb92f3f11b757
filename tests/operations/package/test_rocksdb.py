"""A store moves between the packaged binary and a build from source, whose RocksDB versions differ."""

import os
import random
import re
from pathlib import Path

import pytest
from kit.amqp import Client
from kit.cluster import Cluster

SOURCE_BUILD = Path(os.environ["CARGO_TARGET_DIR"]) / "debug/warren"


def rocksdb_version(node):
    options = max((node.data_path / "store").glob("OPTIONS-*[0-9]"))
    return re.search(r"rocksdb_version=(\S+)", options.read_text())[1]


def tables(node):
    return {path for path in (node.data_path / "store").iterdir() if path.suffix in (".sst", ".blob")}


def connect(node):
    client = Client(*node.address).login()
    client.call(client.channel(1), "confirm.select")
    return client


@pytest.mark.limit(600)
@pytest.mark.parametrize("ending", ["stop", "kill"])
@pytest.mark.parametrize("creator", ["package", "source"])
def test_a_store_moves_to_the_other_build_and_back(binary, tmp_path, creator, ending):
    builds = [binary, SOURCE_BUILD] if creator == "package" else [SOURCE_BUILD, binary]
    rng, held, versions = random.Random(0), {}, set()
    with Cluster(builds[0], tmp_path, size=1) as cluster:
        node = cluster.nodes[0]

        def write(queue):
            client = connect(node)
            client.declare(1, queue, durable=True)
            held[queue] = [rng.randbytes(rng.choice([10, 1000, 100_000])) for _ in range(200)]
            client.publish_confirmed(1, "", queue, *held[queue], delivery_mode=2)
            client.close()

        for turn in range(1, 5):
            earlier = tables(node)
            write(f"in-tables-{turn}")
            node.restart()
            assert tables(node) - earlier, "this build wrote no table for the other to read"
            write(f"in-log-{turn}")
            versions.add(rocksdb_version(node))
            getattr(node, ending)()
            cluster.binary = builds[turn % 2]
            node.start()
            node.wait_ready()
            client = connect(node)
            for queue, bodies in held.items():
                # Closing the connection requeues them for the next turn.
                assert client.get_all(1, queue, no_ack=False) == bodies, queue
            client.close()
    if len(versions) == 1:
        pytest.skip(f"both builds use RocksDB {versions.pop()}")
