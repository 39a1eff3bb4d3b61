"""A machine on which advice is followed, and the steps that depend on its runner. Pure."""

import os.path
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from kvshim.advice.pod import ChartPod
from kvshim.advice.runners import POD, RUNNERS, Row, Runner, Wrapper
from kvshim.base.advice import Needs, Procedure, Step
from kvshim.base.text import shell

_POD_COMMANDS: Final[Mapping[str, Callable[[ChartPod, str], str]]] = {
    "exec": ChartPod.exec,
    "stop_pod": ChartPod.stop,
    "start_pod": ChartPod.start,
    "wait_for_pod": ChartPod.wait,
    "delete_volume": ChartPod.delete_volumes,
}
"""By its field in the row `POD`, what builds a command from a pod's name."""


@dataclass(frozen=True, slots=True)
class Machine:
    """Where a step is taken. `name` is empty for the machine on which the advice is read."""

    data_dir: str = ""
    runner: Runner = Runner.SHELL
    name: str = ""
    pod: ChartPod | None = None
    """If the container is the chart's: its pod, or with `name` any pod of its StatefulSet."""
    is_auto: bool = False
    """Its node is known to run with --initial-cluster-state=auto or auto-join."""
    is_stopped: bool = False
    """The node is known not to run, although its service may start it again."""

    @property
    def joins_by_itself(self) -> bool:
        """True if its node joins the cluster when it starts on an empty directory."""
        return self.is_auto or self.pod is not None

    @property
    def pod_name(self) -> str:
        """Empty outside the chart, and if `name` is a description such as "a working voter"."""
        if self.pod is None:
            return ""
        name = self.name or self.pod.name
        return "" if self.pod.ordinal(name) is None else name

    def other(self, name: str) -> Machine:
        """Another machine, on which the node presumably runs in the same way."""
        return replace(self, data_dir="", name=name, is_stopped=False)

    def kvshim(self, *words: str) -> str:
        """A command for this machine's node."""
        return shell("kvshim", *words, *(("--data-dir", self.data_dir) if self.data_dir else ()))

    def etcdctl(self, *words: str) -> str:
        """A command of etcdctl, with the certificates if it is known where they are."""
        return shell("etcdctl", *self._row.etcdctl_options, *words)

    def stop(self) -> Step:
        """The step that stops the node, and keeps it from being restarted."""
        is_stopped = self.is_stopped
        if self.pod and self.pod_name:  # only its variable keeps a pod's node from starting
            is_stopped = self.pod.is_stopped and self.pod_name == self.pod.name
        return self._step(Procedure.KEEP_STOPPED if is_stopped else Procedure.STOP)

    def start(self) -> Step:
        """The step that starts the node again, with its usual settings."""
        return self._step(Procedure.START)

    def start_alone(self) -> Step:
        """The step that starts the node on restored data, which lists no other member."""
        return self._step(Procedure.START if self.joins_by_itself else Procedure.START_ALONE)

    def move_data_aside(self) -> Step:
        """The step that gives a stopped node an empty directory. A pod's step loses the files."""
        return self._step(Procedure.MOVE_DATA_ASIDE)

    def raise_quota(self, quota: str) -> Step:
        """The step that gives all members this quota, such as "4GiB"."""
        way = self._row.ways[Procedure.RAISE_QUOTA]
        fields = {"quota": quota, "flag": f"--quota-backend-bytes={quota}"}
        return Step(way.text.format_map(fields), way.command.format_map(fields))

    def snapshot_file(self, revision: int) -> str:
        """Where advice saves a snapshot. A container may have no other folder that lasts."""
        return os.path.join(self.data_dir, f"saved-at-{revision}.snapshot")

    def save_snapshot(self, revision: int, text: str) -> Step:
        """The step that writes `snapshot_file`."""
        command = self.etcdctl("snapshot", "save", self.snapshot_file(revision))
        return Step(text, command, self, needs=Needs.RUNNING_NODE)

    def restore(self, options: Sequence[str], text: str, loses: str) -> list[Step]:
        """The steps that replace a stopped node's data. The command does not ask."""
        command, needs = f"{self.kvshim('restore', *options)} --replace", Needs.STOPPED_NODE
        return [
            Step("check what a restore would lose", f"{command} --dry-run", self, needs=needs),
            Step(text, command, self, loses=loses, needs=needs),
        ]

    def certify_clients(self) -> Step:
        """The step after a restore, if clients have certificates of the cluster's own CA."""
        text = "give every client a certificate from the new CA, with the same --name as before"
        command = self.kvshim("certs", "client", "--into=DIR")
        return Step(text, command, self, needs=Needs.RUNNING_NODE)

    def remove_file(self, path: str) -> str:
        """A command that deletes a file."""
        return self._on_file("rm", "import os, sys; os.remove(sys.argv[1])", path)

    def create_file(self, path: str) -> str:
        """A command that creates an empty file, unless it exists."""
        return self._on_file("touch", 'import sys; open(sys.argv[1], "a")', path)

    def introduce(self, text: str) -> str:
        """The text of a step, with this machine's name. For a pod, kubectl runs outside it."""
        if not self.name:
            return text
        return f"for {self.name}, {text}" if self.pod_name else f"on {self.name}, {text}"

    def way_to_run(self, needs: Needs) -> tuple[str, str]:
        """A clause that says where a command runs, and what stands in front of the command."""
        wrapper = self._row.wrappers.get(needs, Wrapper())
        return wrapper.clause, self._filled(wrapper.prefix)

    @property
    def _row(self) -> Row:
        return POD if self.pod else RUNNERS[self.runner]

    def _step(self, procedure: Procedure) -> Step:
        # kubectl can run a command in any pod, but must know a pod's name to stop it.
        way = (POD if self.pod_name else RUNNERS[self.runner]).ways[procedure]
        lacks_directory = "{data_dir}" in way.command and not self.data_dir
        command = "" if lacks_directory else self._filled(way.command)
        return Step(way.text, command, self, loses=way.loses)

    def _filled(self, template: str) -> str:
        fields = {"data_dir": shell(self.data_dir), "old_dir": shell(f"{self.data_dir}.old-XXXX")}
        for field, command in _POD_COMMANDS.items():
            if self.pod and f"{{{field}}}" in template:
                fields[field] = command(self.pod, self.pod_name)
        return template.format_map(fields)

    def _on_file(self, program: str, python: str, path: str) -> str:
        if self._row.has_coreutils:
            return shell(program, path)
        return self.way_to_run(Needs.RUNNING_NODE)[1] + shell("python3", "-c", python, path)
