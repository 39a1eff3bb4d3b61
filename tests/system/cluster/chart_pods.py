"""Processes in the place of the Helm chart's pods, on which advised kubectl commands act."""

import json
import shlex
import shutil

from kvshim.config.flag_tables import BY_NAME, env_name
from kvshim.logs import LogEvent
from tests.support.terminal import paste
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster


class ChartPods(Cluster):
    """The StatefulSet `db` in the namespace `shop`."""

    def __init__(self, count, directory, *flags):
        super().__init__(count, directory, *flags)
        self.config_map = {}
        for ordinal, member in enumerate(self.members):
            member.name = f"db-{ordinal}"

    def start_all(self):
        for member in self.members:
            if not member.running:
                self._create(member)

    def run(self, command, *, check=True):
        """Do what Kubernetes does for a line of kubectl commands. Returns the output of `exec`."""
        output = ""
        for part in command.split(" && "):
            words = shlex.split(part)
            assert words[:3] == ["kubectl", "-n", "shop"], part
            if words[3:5] == ["exec", "-it"]:
                output += self.exec(words[5], part.partition(" -- ")[2], check=check)
            else:
                self._change(words[3:])
        return output

    def exec(self, name, command, *, check=True):
        done = paste(command, env=self._named(name).environment, cwd="/", check=check)
        return done.stdout + done.stderr

    def _change(self, words):
        names = [word for word in words[2:] if not word.startswith("-")]
        match words:
            case ["patch", "configmap", "db", "-p", patch]:
                merged = self.config_map | json.loads(patch)["data"]
                self.config_map = {key: value for key, value in merged.items() if value}
            case ["delete", "pod", *_]:
                for member in map(self._named, names):
                    member.kill()
                    self._create(member)
            case ["delete", "pvc", *_]:
                for member in (self._named(name.removeprefix("data-")) for name in names):
                    member.kill()
                    shutil.rmtree(member.data_dir)
            case ["scale", "statefulset/db", replicas]:
                assert replicas == f"--replicas={len(self.members)}"
                self.start_all()
            case ["wait", pod, *_]:
                member = self._named(pod.removeprefix("pod/"))
                if f"KVSHIM_STOP_{member.name[-1]}" in self.config_map:
                    wait_until(lambda: LogEvent.POD_STOPPED in member.tail(), 60, member.tail)
            case _:
                raise AssertionError(f"unexpected command: {words}")

    def _create(self, member):
        """As in the chart, settings are variables, which `exec` inherits."""
        program, *flags = member.command(self.initial_cluster(), "auto")
        member.environment = {"KVSHIM_POD": f"shop/{member.name}", **self.config_map}
        for name, _, value in (flag.removeprefix("--").partition("=") for flag in flags):
            member.environment[env_name(BY_NAME[name])] = value or "true"
        member.spawn([program], member.environment)

    def _named(self, name):
        return next(member for member in self.members if member.name == name)
