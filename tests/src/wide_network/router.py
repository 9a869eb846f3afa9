"""Carries IP packets between network namespaces, late or not at all.

Usage: router.py ROUND_TRIP_MS LOSS NAMESPACE...

Each namespace gets the device `wan`. A packet for 10.200.K.x goes to the namespace at place K, counted from 0. LOSS is
the share of packets that are dropped in each direction. The router prints `ready`, and ends with its standard input.
"""

import collections
import fcntl
import os
import random
import select
import struct
import subprocess
import sys
import time
from typing import NamedTuple

TUNSETIFF = 0x400454CA
TUN_WITHOUT_PACKET_INFO = 0x1001
# The first two bytes of all addresses, and the place of the destination in an IPv4 header.
NETWORK = bytes([10, 200])
DESTINATION = 16


class Packet(NamedTuple):
    due: float
    device: int
    data: bytes


def create_device(namespace: str) -> int:
    """Returns the router's end of a new device in a namespace."""
    device = os.open("/dev/net/tun", os.O_RDWR)
    name = f"{namespace}w"
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH", name.encode(), TUN_WITHOUT_PACKET_INFO))
    subprocess.run(["ip", "link", "set", name, "netns", namespace, "name", "wan", "txqueuelen", "5000"], check=True)
    return device


def destination(data: bytes, devices: list[int]) -> int | None:
    is_ours = data[0] >> 4 == 4 and data.startswith(NETWORK, DESTINATION)
    place = data[DESTINATION + 2]
    return devices[place] if is_ours and place < len(devices) else None


def route(devices: list[int], delay: float, loss: float) -> None:
    under_way: collections.deque[Packet] = collections.deque()
    while True:
        wait = max(0.0, under_way[0].due - time.monotonic()) if under_way else None
        readable, _, _ = select.select([sys.stdin.fileno(), *devices], [], [], wait)
        if sys.stdin.fileno() in readable:
            return

        for source in readable:
            data = os.read(source, 65536)
            target = destination(data, devices)
            if target is not None and random.random() >= loss:
                under_way.append(Packet(time.monotonic() + delay, target, data))

        while under_way and under_way[0].due <= time.monotonic():
            packet = under_way.popleft()
            os.write(packet.device, packet.data)


def main() -> None:
    round_trip_ms, loss, *namespaces = sys.argv[1:]
    devices = [create_device(namespace) for namespace in namespaces]
    for namespace in namespaces:
        subprocess.run(["nsenter", f"--net=/run/netns/{namespace}", "ip", "link", "set", "wan", "up"], check=True)

    print("ready", flush=True)
    route(devices, float(round_trip_ms) / 2000, float(loss))


if __name__ == "__main__":
    main()
