"""The network between members in namespaces: each member has a network namespace.

Every namespace holds one TUN device. Its other end belongs to the switch
(`tests.system.cluster.switch`), as does that of the test itself. So members have addresses instead
of ports, and cuts, delays and losses affect packets. Needs only iproute2, /dev/net/tun and root;
`permitted` checks that. Used in the same way as `tests.system.cluster.links`, which replaces it on
loopback.
"""

import fcntl
import json
import os
import random
import shutil
import socket
import struct
import subprocess
import sys
from collections.abc import Iterable, Sequence
from dataclasses import astuple
from pathlib import Path

from tests.support.datastore import REPOSITORY
from tests.system.cluster.links import Rule, Way

TUN = Path("/dev/net/tun")
TUNSETIFF = 0x400454CA
IFF_TUN_WITHOUT_HEADER = 0x1001
MTU = 9_000
"""Large, since every packet passes through Python."""

OUTSIDE = "outside"
"""Name of the test's own end, which its clients use."""

COMMAND_SECONDS_MAX = 10.0


def ip(*arguments: str) -> str:
    """Run iproute2's `ip`, and return its output. Raises CalledProcessError."""
    return subprocess.check_output(
        ["ip", *arguments], stderr=subprocess.PIPE, text=True, timeout=COMMAND_SECONDS_MAX
    )


def permitted() -> bool:
    """May this process create namespaces and devices?"""
    if sys.platform != "linux" or os.geteuid() != 0 or not shutil.which("ip") or not TUN.exists():
        return False
    probe = f"kvshim-{os.getpid()}-probe"
    try:
        ip("netns", "add", probe)
        try:
            os.close(_device()[0])
        finally:
            ip("netns", "delete", probe)
    except OSError, subprocess.SubprocessError:
        return False
    return True


def _device() -> tuple[int, str]:
    """Create a TUN device. Returns the switch's end, and the name of the other end."""
    end = os.open(TUN, os.O_RDWR)
    try:
        request = struct.pack("16sH22x", b"kvshim%d", IFF_TUN_WITHOUT_HEADER)
        name = fcntl.ioctl(end, TUNSETIFF, request)[:16].rstrip(b"\0").decode()
    except OSError:
        os.close(end)
        raise
    return end, name


def _set_mtu(space: str, mtu: int) -> None:
    (route,) = json.loads(ip("-n", space, "-json", "route", "show"))
    ip("-n", space, "link", "set", route["dev"], "mtu", str(mtu))


class Namespaces:
    """All namespaces of a cluster, and its switch. `close` removes them."""

    def __init__(self, seed: int) -> None:
        chance = random.SystemRandom()  # clusters with one seed run at the same time
        self._subnet = f"10.{chance.randrange(64, 128)}.{chance.randrange(256)}"
        self._rules: dict[Way, Rule] = {}
        self._spaces: list[str] = []
        self._control, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._control.settimeout(COMMAND_SECONDS_MAX)
        with theirs:
            number = theirs.fileno()
            self._switch = subprocess.Popen(
                [sys.executable, "-m", "tests.system.cluster.switch", str(number), str(seed)],
                pass_fds=[number],
                cwd=REPOSITORY,
            )
        try:
            self._join(OUTSIDE, 254, None)
        except BaseException:
            self.close()
            raise

    def open(self, name: str) -> tuple[str, Sequence[str]]:
        """Create a member's namespace. Returns its address, and the prefix for commands in it."""
        space = f"kvshim-{os.getpid()}-{self._subnet}-{name}"
        ip("netns", "add", space)
        self._spaces.append(space)
        ip("-n", space, "link", "set", "lo", "up")
        address = self._join(name, len(self._spaces), space)
        return address, ("ip", "netns", "exec", space)

    def set(self, ways: Iterable[Way], rule: Rule) -> None:
        """Apply a rule to these ways. Returns once it is in effect."""
        self._rules.update(dict.fromkeys(ways, rule))
        self._send_rules()

    def resemble_internet(self) -> None:
        """Give new connections Ethernet's packet size, and the usual TCP of Linux."""
        for space in self._spaces:
            _set_mtu(space, 1_500)
            for route in ip("-n", space, "route", "show").splitlines():
                ip("-n", space, "route", "change", *route.split(), "congctl", "cubic")

    def set_mtu(self, name: str, mtu: int) -> None:
        """Change the MTU of a member's network interface."""
        _set_mtu(next(space for space in self._spaces if space.endswith(f"-{name}")), mtu)

    def heal(self) -> None:
        """Remove all rules."""
        self._rules.clear()
        self._send_rules()

    def close(self) -> None:
        """Remove everything. The members in the namespaces must have ended."""
        self._control.close()
        try:
            self._switch.wait(COMMAND_SECONDS_MAX)
        except subprocess.TimeoutExpired:
            self._switch.kill()
            self._switch.wait()
        for space in self._spaces:
            ip("netns", "delete", space)

    def _join(self, name: str, number: int, space: str | None) -> str:
        end, device = _device()
        address = f"{self._subnet}.{number}"
        try:
            inside: tuple[str, ...] = ()
            if space is not None:
                ip("link", "set", device, "netns", space)
                inside = ("-n", space)
            ip(*inside, "address", "add", f"{address}/24", "dev", device)
            ip(*inside, "link", "set", device, "mtu", str(MTU), "up")
            self._send_command({"name": name, "address": address}, end)
        finally:
            os.close(end)
        return address

    def _send_rules(self) -> None:
        rules = [(a, b, astuple(rule)) for (a, b), rule in self._rules.items()]
        self._send_command({"rules": rules})

    def _send_command(self, command: object, *devices: int) -> None:
        socket.send_fds(self._control, [json.dumps(command).encode()], devices)
        if self._control.recv(16) != b"done":
            raise RuntimeError("the switch has ended")
