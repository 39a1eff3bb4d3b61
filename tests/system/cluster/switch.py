"""A network switch in a process: it forwards members' packets between TUN devices, or drops them.

Run it as a program with the number of a control socket. A packet on that socket adds a member, with
its device attached as a file descriptor, or sets the rules. Each is answered when it is in effect.
Packets that a rule drops are lost; the kernels at both ends retransmit, as on a wire.
"""

import heapq
import json
import os
import random
import select
import socket
import sys
import time
from collections import defaultdict, deque
from contextlib import suppress

from tests.system.cluster.links import CLEAN, Rule, Way

PACKET_BYTES_MAX = 65_536
HELD_PACKETS_MAX = 20_000
"""Queue limit. Like a wire, the switch drops what it cannot hold."""

PACKETS_IN_A_TURN = 32

DESTINATION = slice(16, 20)
"""Length of an IPv4 header."""


class Switch:
    """Owns the devices. Runs on one thread until the control socket is closed."""

    def __init__(self, control: socket.socket, seed: int) -> None:
        self._control = control
        self._random = random.Random(seed)
        self._names: dict[int, str] = {}
        self._devices: dict[bytes, int] = {}
        self._rules: dict[Way, Rule] = {}
        self._held: list[tuple[float, int, int, bytes]] = []
        self._lines: dict[Rule, deque[float]] = defaultdict(deque)
        """When each waiting packet will have crossed a line of limited rate."""
        self._sequence = 0
        self._poll = select.epoll()
        self._poll.register(control.fileno(), select.EPOLLIN)

    def run(self) -> None:
        """Forward packets until the process that started this one is gone."""
        while True:
            for device, _ in self._poll.poll(self._wait_seconds()):
                if device != self._control.fileno():
                    self._read_packets(device)
                elif not self._handle_command():
                    return
            self._send_due()

    def _wait_seconds(self) -> float | None:
        return max(self._held[0][0] - time.monotonic(), 0.0) if self._held else None

    def _handle_command(self) -> bool:
        command, devices, _, _ = socket.recv_fds(self._control, PACKET_BYTES_MAX, 1)
        if not command:
            return False
        told = json.loads(command)
        if devices:
            (device,) = devices
            os.set_blocking(device, False)
            self._names[device] = told["name"]
            self._devices[socket.inet_aton(told["address"])] = device
            self._poll.register(device, select.EPOLLIN)
        else:
            self._rules = {(a, b): Rule(*rule) for a, b, rule in told["rules"]}
        self._control.send(b"done")
        return True

    def _read_packets(self, device: int) -> None:
        """Read a few waiting packets, then give the other devices a turn."""
        with suppress(BlockingIOError):
            for _ in range(PACKETS_IN_A_TURN):
                self._forward(device, os.read(device, PACKET_BYTES_MAX))

    def _forward(self, device: int, packet: bytes) -> None:
        to = self._devices.get(packet[DESTINATION])
        if to is None:
            return
        rule = self._rules.get((self._names[device], self._names[to]), CLEAN)
        if rule.cut or (rule.loss and self._random.random() < rule.loss):
            return
        if 0 < rule.packet_bytes_max < len(packet):
            return
        if not rule.delay_seconds and not rule.bits_per_second:
            self._send(to, packet)
        elif len(self._held) < HELD_PACKETS_MAX and (crossed := self._cross(rule, len(packet))):
            self._sequence += 1
            heapq.heappush(self._held, (crossed + rule.delay_seconds, self._sequence, to, packet))

    def _cross(self, rule: Rule, size: int) -> float | None:
        """Queue a packet for the rule's line. Returns when it is across; None if it is dropped."""
        now, line = time.monotonic(), self._lines[rule]
        if not rule.bits_per_second:
            return now
        while line and line[0] <= now:
            line.popleft()
        if len(line) >= rule.queue_packets:
            return None
        line.append((line[-1] if line else now) + 8 * size / rule.bits_per_second)
        return line[-1]

    def _send_due(self) -> None:
        now = time.monotonic()
        while self._held and self._held[0][0] <= now:
            _, _, to, packet = heapq.heappop(self._held)
            self._send(to, packet)

    def _send(self, to: int, packet: bytes) -> None:
        try:
            os.write(to, packet)
        except OSError:
            return  # the device's queue is full, or it is down: the packet is dropped, as on a wire


if __name__ == "__main__":
    Switch(socket.socket(fileno=int(sys.argv[1])), int(sys.argv[2])).run()
