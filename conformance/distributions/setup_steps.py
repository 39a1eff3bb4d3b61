"""How the tests of `kvshim setup` run commands, and what they look at."""

import re
import shlex

from conformance.distributions.machines import Machine

SHARE, LOCAL = "/run/lab/shared/nas", "/var/backups/kvshim"
SETUP, KEYS = "kvshim setup --for k3s", "/etc/kvshim/backup.key"
CLIENT = "/etc/rancher/k3s/kvshim"
ETCDCTL = (
    f"etcdctl --endpoints=https://127.0.0.1:2379 --cacert={CLIENT}/ca.crt"
    f" --cert={CLIENT}/client.crt --key={CLIENT}/client.key"
)
FILES = "find /run/lab/{etc,var}/upper /var/{lib,backups} /etc/{rancher,default,systemd} -type f"


def run(machine: Machine, command: str, code: int = 0) -> str:
    print(f"{machine.name}# {command}")
    print(output := machine.run(command, code=code))
    return output


def at_terminal(machine: Machine, command: str, *answers: str, code: int = 0) -> str:
    typed = "".join(f"{answer}\n" for answer in answers)
    print(output := machine.run(f"script -qec {shlex.quote(command)} /dev/null", typed, code))
    return output


def printed(command: str, output: str) -> list[str]:
    return [line.strip() for line in re.findall(rf"(?m)^ *kvshim {command} .*", output)]


def settings(machine: Machine) -> dict[str, str]:
    return dict(line.split("=", 1) for line in machine.run("cat /etc/default/kvshim").splitlines())
