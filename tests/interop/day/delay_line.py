"""Returns each packet of a TUN device to the kernel after a delay. It replaces netem, which some kernels lack."""

import fcntl
import os
import select
import struct
import time
from collections import deque

TUNSETIFF = 0x400454CA
TUNSETOFFLOAD = 0x400454D0
# IFF_TUN, IFF_NO_PI and IFF_VNET_HDR.
FLAGS = 0x0001 | 0x1000 | 0x4000
# With TUN_F_CSUM and TUN_F_TSO4, a train of TCP segments passes as one packet.
OFFLOADS = 0x01 | 0x02
PACKET_BYTES_MAX = 65_536 + 64
# Packets move in turns, which saves most wake-ups. Each end of the line adds half a turn on average.
TURN_S = 0.001


def open_device(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), FLAGS))
    fcntl.ioctl(device, TUNSETOFFLOAD, OFFLOADS)
    return device


def run(device: int, delay_s: float) -> None:
    """The rates of the links bound how much waits here."""
    # A late line would look like a slow network.
    os.nice(-15)
    waiting: deque[tuple[float, bytes]] = deque()
    while True:
        if waiting:
            time.sleep(TURN_S)
        else:
            select.select([device], [], [])
        now = time.monotonic()
        try:
            while True:
                waiting.append((now + delay_s - TURN_S, os.read(device, PACKET_BYTES_MAX)))
        except BlockingIOError:
            pass
        while waiting and waiting[0][0] <= now:
            os.write(device, waiting.popleft()[1])
