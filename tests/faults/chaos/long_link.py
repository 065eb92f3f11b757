"""Joins two bridges with a link that has a fixed delay.

The kernel may lack netem, and VDE's wirefilter needs a quarter of a core for 10 MB/s. This link is cheaper
because its TAP devices use segmentation offload, so one read carries up to 64 KiB. TCP stays end to end, and
sees the real round-trip time."""

import contextlib
import fcntl
import os
import select
import struct
import subprocess
import sys
import time
from collections import deque

# From the kernel's if_tun.h.
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TAP, IFF_NO_PI, IFF_VNET_HDR = 0x2, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4 = 0x1, 0x2
FRAME_MAX = 1 << 17
# Frames are forwarded in batches, which limits wakeups and adds at most twice this much delay.
TICK_S = 0.001


@contextlib.contextmanager
def long_link(bridges, delay_s):
    """Delays frames by `delay_s` in each direction. Yields the process that forwards them."""
    with contextlib.ExitStack() as undo:
        taps = []
        for bridge in bridges:
            # The device disappears with its last file descriptor.
            tap, name = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK), f"{bridge}l"
            undo.callback(os.close, tap)
            flags = IFF_TAP | IFF_NO_PI | IFF_VNET_HDR
            fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH22x", name.encode(), flags))
            fcntl.ioctl(tap, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
            subprocess.run(["ip", "link", "set", name, "master", bridge, "qlen", "10000", "up"], check=True)
            taps.append(tap)
        command = [sys.executable, __file__, str(delay_s), *map(str, taps)]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=taps)
        undo.callback(process.wait)
        undo.callback(process.stdin.close)
        yield process


def forward(delay_s, one, other):
    """Forwards frames until standard input is closed, which also happens if the parent is killed."""
    # A real link does not slow down when the nodes are busy.
    with contextlib.suppress(PermissionError):
        os.nice(-10)
    in_flight = deque()
    while True:
        timeout_s = max(0.0, in_flight[0][0] - time.monotonic()) if in_flight else None
        readable, _, _ = select.select([sys.stdin, one, other], [], [], timeout_s)
        if sys.stdin in readable:
            return
        now = time.monotonic()
        for source in readable:
            with contextlib.suppress(BlockingIOError):
                while True:
                    frame = os.read(source, FRAME_MAX)
                    in_flight.append((time.monotonic() + delay_s, other if source == one else one, frame))
        while in_flight and in_flight[0][0] <= now:
            _, target, frame = in_flight.popleft()
            os.write(target, frame)
        time.sleep(TICK_S)


if __name__ == "__main__":
    forward(float(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]))
