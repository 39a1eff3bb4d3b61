"""A pod of the Helm chart, and the kubectl commands for it. Pure.

The chart gives one name to its StatefulSet and to the ConfigMap of the pods' variables. A member
has the name of its pod, and its data is in the claim data-POD.
"""

import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final, Self

from kvshim.base.launch import POD_ADDRESS, POD_ORDINAL, POD_VARIABLE, STOP_PREFIX
from kvshim.base.text import shell

_RUNS: Final = "jsonpath={.status.phase}=Running"
_TIMEOUT: Final = "--timeout=5m"


@dataclass(frozen=True, slots=True)
class ChartPod:
    """One pod. Its methods take the names of any pods of its StatefulSet."""

    namespace: str
    name: str
    listed: tuple[str, ...] = ()
    """The names in --initial-cluster when the container started."""
    is_stopped: bool = False
    is_copy: bool = False
    """Its objects were copied from another namespace, whose members are in --initial-cluster."""

    @classmethod
    def of(cls, environ: Mapping[str, str]) -> Self | None:
        """The pod with these variables; None outside the chart."""
        found = POD_ADDRESS.fullmatch(environ.get(POD_VARIABLE, ""))
        if found is None:
            return None
        entries = environ.get("ETCD_INITIAL_CLUSTER", "").split(",")
        listed = tuple(entry.partition("=")[0].strip() for entry in entries)
        is_stopped = environ.get(STOP_PREFIX + found[3], "") not in ("", "0", "false")
        # The chart's list has the namespace of the installation, and this URL that of the pod.
        url = environ.get("ETCD_INITIAL_ADVERTISE_PEER_URLS")
        has_peers = len(listed) > 1 and found[2] in listed
        is_copy = has_peers and url is not None and f"{found[2]}={url}" not in entries
        return cls(found[1], found[2], listed, is_stopped, is_copy)

    @property
    def address(self) -> str:
        """The value of `POD_VARIABLE`."""
        return f"{self.namespace}/{self.name}"

    @property
    def stateful_set(self) -> str:
        return self.name.rpartition("-")[0]

    def ordinal(self, member: str) -> int | None:
        """The number of a member's pod; None if the StatefulSet has no pod of that name."""
        found = re.fullmatch(rf"{re.escape(self.stateful_set)}-({POD_ORDINAL})", member)
        return int(found[1]) if found else None

    def others(self, members: Iterable[str] = ()) -> list[str]:
        """The other pods that are listed, or among `members`."""
        names = {*self.listed, *members} - {self.name}
        return sorted(name for name in names if self.ordinal(name) is not None)

    def exec(self, name: str) -> str:
        """What stands in front of a command. Without a name, kubectl prefers a ready pod."""
        return self._kubectl("exec", "-it", name or f"statefulset/{self.stateful_set}", "--")

    def scale(self, replicas: int) -> str:
        return self._kubectl("scale", f"statefulset/{self.stateful_set}", f"--replicas={replicas}")

    def stop(self, *names: str) -> str:
        """Replace the pods with ones that do not start their nodes."""
        return f"{self._set_stopped(names, '1')} && {self._delete(names)}"

    def start(self, *names: str) -> str:
        """Undo `stop`."""
        return f"{self._set_stopped(names, None)} && {self._delete(names)}"

    def wait(self, name: str) -> str:
        """Wait until `exec` works in a deleted pod's successor."""
        waits = (("wait", f"pod/{name}", f"--for={each}") for each in ("create", _RUNS))
        return " && ".join(self._kubectl(*words, _TIMEOUT) for words in waits)

    def delete_volumes(self, *names: str) -> str:
        """A claim goes only with its pod. The StatefulSet then creates both again."""
        claims = (f"data-{name}" for name in names)
        delete = self._kubectl("delete", "pvc", *claims, "--ignore-not-found", "--wait=false")
        return f"{delete} && {self._delete(names)}"

    def _set_stopped(self, names: Iterable[str], value: str | None) -> str:
        data = {STOP_PREFIX + name.rpartition("-")[2]: value for name in names}
        patch = json.dumps({"data": data}, separators=(",", ":"))
        return self._kubectl("patch", "configmap", self.stateful_set, "-p", patch)

    def _delete(self, names: Iterable[str]) -> str:
        return self._kubectl("delete", "pod", *names, "--ignore-not-found", _TIMEOUT)

    def _kubectl(self, *words: str) -> str:
        return shell("kubectl", "-n", self.namespace, *words)
