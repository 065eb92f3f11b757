"""What systemd hears of a node, by the protocol of sd_notify."""

import socket
import threading
import time
from pathlib import Path

import pytest
from kit import cluster as clusters
from kit.wait import eventually


@pytest.fixture
def heard(tmp_path, monkeypatch):
    """All that nodes started from now on have said, line by line."""
    ear = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    ear.bind(str(tmp_path / "notify"))
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    monkeypatch.setenv("WATCHDOG_USEC", "600000")
    monkeypatch.delenv("WATCHDOG_PID", raising=False)
    lines = []

    def listen():
        while words := ear.recv(65536):
            lines.extend(words.decode().splitlines())

    threading.Thread(target=listen, daemon=True).start()
    return lines


def test_a_node_is_ready_when_it_serves_shows_that_it_lives_and_says_that_it_stops(binary, tmp_path, heard):
    with clusters.Cluster(binary, tmp_path, size=1) as single:
        eventually(lambda: "READY=1" in heard, "systemd knows that it is ready")
        assert "STATUS=serving clients" in heard and "EXTEND_TIMEOUT_USEC=30000000" in heard
        beats = heard.count("WATCHDOG=1")
        eventually(lambda: heard.count("WATCHDOG=1") >= beats + 3, "it goes on showing that it lives")
        assert single.nodes[0].stop() == 0
        assert "STOPPING=1" in heard


def test_a_node_that_waits_for_others_does_not_hold_up_who_starts_it(binary, tmp_path, heard):
    cluster = clusters.Cluster(binary, tmp_path, size=3)
    alone = cluster.nodes[0]
    alone.start()
    try:
        eventually(lambda: "READY=1" in heard, "its supervisor may go on", timeout_s=40)
        assert not alone.is_ready()
        assert "STATUS=serving clients" not in heard
        assert any(line.startswith("STATUS=") for line in heard)
    finally:
        alone.kill()


def test_a_supervisor_that_does_not_listen_holds_nobody_up(binary, tmp_path, monkeypatch):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as deaf:
        deaf.bind(str(tmp_path / "notify"))
        monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
        monkeypatch.setenv("WATCHDOG_USEC", "300000")
        with clusters.Cluster(binary, tmp_path, size=1) as single:
            queued = int(Path("/proc/sys/net/unix/max_dgram_qlen").read_text())
            time.sleep(0.1 * (min(queued, 20) + 5))
            assert single.nodes[0].is_ready()
            assert single.nodes[0].stop() == 0
