"""This build returns the transient messages that an earlier build has saved at its stop."""

import tarfile

import pytest
from kit.wait import eventually

from . import FOLDER
from .stored import body, connect
from .stored_saved import MESSAGES, QUEUE, saved_files, two_nodes

BUILDS = sorted(path.parent.name for path in FOLDER.glob("*/saved.tar.xz"))


def test_a_build_has_left_saved_messages():
    assert BUILDS


@pytest.mark.parametrize("build", BUILDS)
def test_the_saved_messages_return_in_order(binary, tmp_path, build):
    with tarfile.open(FOLDER / build / "saved.tar.xz") as archive:
        archive.extractall(tmp_path / "unpacked", filter="data")
    cluster = two_nodes(binary, tmp_path)
    for node in cluster.nodes:
        (tmp_path / "unpacked" / node.name).rename(node.data_path)
    assert saved_files(cluster)
    with cluster:
        eventually(lambda: not saved_files(cluster), "the messages have returned", 60)
        with connect(cluster.nodes[0]) as connection:
            channel = connection.channel()
            taken = iter(lambda: channel.basic_get(QUEUE, auto_ack=True), (None, None, None))
            seen = [(content, method.redelivered) for method, _, content in taken]
    assert seen == [(body(QUEUE, number), number == 0) for number in range(MESSAGES)]
