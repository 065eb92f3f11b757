"""The disk under the nodes: its limit for three replicas, its page cache and the space in use."""

import mmap
import os
import statistics
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

from kit.wait import eventually

REPLICAS = 3
FILE_BYTES, LARGE_WRITE_BYTES, SMALL_WRITE_BYTES = 64 << 20, 4 << 20, 4096
# An idle disk syncs a page within this time.
IDLE_SYNC_S = 0.03


def overwrite(path: Path, flags: int, write_bytes: int, seconds: float) -> list[float]:
    """Returns the duration of each write, including its sync."""
    durations: list[float] = []
    descriptor = os.open(path, os.O_WRONLY | flags)
    # Direct I/O needs an aligned buffer.
    with open(descriptor, "wb", buffering=0), mmap.mmap(-1, write_bytes) as block:
        block.write(os.urandom(write_bytes))
        deadline = time.monotonic() + seconds
        while (began := time.monotonic()) < deadline or not durations:
            if os.pwrite(descriptor, block, len(durations) * write_bytes % FILE_BYTES) != write_bytes:
                raise OSError(f"failed to write to {path}: short write")
            os.fdatasync(descriptor)
            durations.append(time.monotonic() - began)
    return durations


def limits(seconds: float) -> dict[str, float]:
    """Three writers overwrite files whose blocks are already allocated, as Warren's log does, and sync after
    each write. They do so through the page cache, and with direct I/O if the file system supports it."""

    def write_all(flags: int, write_bytes: int) -> list[list[float]]:
        with ThreadPoolExecutor(REPLICAS) as pool:
            return list(pool.map(lambda path: overwrite(path, flags, write_bytes, seconds), paths))

    def mb_per_second(flags: int) -> float:
        writers = write_all(flags, LARGE_WRITE_BYTES)
        return sum(map(len, writers)) * LARGE_WRITE_BYTES / max(map(sum, writers)) / 1e6

    with tempfile.TemporaryDirectory() as directory:
        paths = [Path(directory, str(number)) for number in range(REPLICAS)]
        for path in paths:
            path.write_bytes(os.urandom(LARGE_WRITE_BYTES) * (FILE_BYTES // LARGE_WRITE_BYTES))
        os.sync()
        figures = {"4 MiB writes through the page cache, MB/s": mb_per_second(0)}
        with suppress(OSError):
            figures["4 MiB writes with direct I/O, MB/s"] = mb_per_second(os.O_DIRECT)
        small_s = statistics.median(one for writer in write_all(0, SMALL_WRITE_BYTES) for one in writer)
    return figures | {"one 4 KiB write, ms": small_s * 1000}


def share_of_limit(bytes_per_second: float) -> float:
    """How much of the disk's best rate three copies of this rate take."""
    best = max(value for name, value in limits(1.5).items() if name.endswith("MB/s"))
    return bytes_per_second * REPLICAS / 1e6 / best


def sync_ms() -> float:
    """The median time of one small write with its sync."""
    with tempfile.NamedTemporaryFile() as file:
        file.write(bytes(FILE_BYTES))
        file.flush()
        os.fsync(file.fileno())
        return statistics.median(overwrite(Path(file.name), 0, SMALL_WRITE_BYTES, 0.1)) * 1000


def wait_until_idle() -> None:
    """A disk discards the files of an earlier case for a while, which would spoil a baseline."""

    def syncs_quickly(file: int) -> bool:
        began = time.monotonic()
        os.pwrite(file, bytes(SMALL_WRITE_BYTES), 0)
        os.fdatasync(file)
        is_quick = time.monotonic() - began < IDLE_SYNC_S
        time.sleep(IDLE_SYNC_S)
        return is_quick

    os.sync()
    with tempfile.TemporaryFile() as file:
        eventually(lambda: all(syncs_quickly(file.fileno()) for _ in range(100)), "the disk is idle", 600)


def evict_from_page_cache(directory: Path) -> None:
    os.sync()
    for path in directory.rglob("*"):
        # The path may be a directory, or the node may have deleted it.
        with suppress(OSError), path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def used_bytes(directory: Path, nodes: Sequence[Any] = ()) -> int:
    """The space that the directory's files occupy, including deleted files that the nodes keep open."""
    paths = [os.path.join(parent, name) for parent, _, names in os.walk(directory) for name in names]
    for node in nodes:
        for descriptor in Path(f"/proc/{node.process.pid}/fd").iterdir():
            with suppress(FileNotFoundError):
                target = os.readlink(descriptor)
                if f"{directory}/" in target and target.endswith(" (deleted)"):
                    paths.append(str(descriptor))
    total = 0
    for path in paths:
        with suppress(FileNotFoundError):
            total += os.stat(path).st_blocks * 512
    return total
