"""What earlier builds stored and offered, and that this build still opens and offers it."""

import tarfile
from pathlib import Path

from kit.cluster import Cluster, free_port
from kit.mqtt import speak_mqtt
from kit.stream import speak_streams

# Holds a folder for each earlier build, named VERSION-COMMIT, which `__main__.py` makes.
FOLDER = Path(__file__).resolve().parent


def single(binary: Path, directory: Path | str, secured: bool = True) -> Cluster:
    """A cluster of one node that speaks every protocol."""
    cluster = speak_streams(speak_mqtt(Cluster(binary, directory, size=1, secured=secured)))
    node = cluster.nodes[0]
    node.stomp_port = free_port()
    node.options += ["--stomp-listen", f"127.0.0.1:{node.stomp_port}"]
    return cluster


def unpack(build: str, kind: str, directory: Path) -> Path:
    """Unpacks one of a build's archives into a new folder of `directory`, and returns its only entry."""
    folder = directory / f"{build}-{kind}"
    with tarfile.open(FOLDER / build / f"{kind}.tar.xz") as archive:
        archive.extractall(folder, filter="data")
    [entry] = folder.iterdir()
    return entry
