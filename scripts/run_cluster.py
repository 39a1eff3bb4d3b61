"""`make run-cluster`: a throw-away cluster of three members, to try high availability by hand.

It uses free loopback ports and temporary directories, so it can run beside `make run`. The members
and their data are removed at Ctrl-C, at SIGTERM, and when the terminal or stdin is closed.
"""

import signal
import subprocess
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

from kvshim.testing import Server, ServerError, cluster

KVSHIM = Path(sys.executable).with_name("kvshim")
SIZE = 3
PROMPT = (
    "\nType 1, 2 or 3 and press Enter to stop or restart that member. Enter alone shows the status."
    "\nCtrl-C removes the cluster and its data."
)


def status_command(member: Server) -> list[str]:
    return [str(KVSHIM), "status", f"--data-dir={member.data_dir}"]


def show_status(member: Server) -> None:
    print("\n$ kvshim status", flush=True)
    subprocess.run(status_command(member), stdin=subprocess.DEVNULL, check=False)
    print(PROMPT, flush=True)


def operate(members: Sequence[Server], lines: Iterable[str]) -> None:
    """Stop or restart the member whose number is on each line, and show the status."""
    numbered = {str(number): member for number, member in enumerate(members, 1)}
    running = list(members)
    show_status(running[0])
    for line in lines:
        member = numbered.get(line.strip())
        if running == [member]:  # a start waits for a quorum, which takes one other member
            print("This is the last running member. Restart another one first.")
        elif member in running:
            running.remove(member)
            member.stop()
        elif member is not None:
            member.start()
            running.append(member)
        show_status(running[0])


def main() -> int:
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    try:
        with cluster(SIZE) as members:
            endpoints = ",".join(member.endpoint for member in members)
            print("Three members are running. To use them from another terminal:")
            print(f"  export ETCDCTL_ENDPOINTS={endpoints}")
            operate(members, sys.stdin)
    except KeyboardInterrupt:
        print()
    except ServerError as error:
        print(f"run-cluster: {error}", file=sys.stderr)
        return 1
    print("Removed the cluster and its data.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
