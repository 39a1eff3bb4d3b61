"""A process on loopback in the place of the only pod of a release. Blocking code for tests.

There is no kubelet. So in the shell of `FirstPod.enter`, `kubectl exec` and `helm test` run their
commands as processes, with the variables and the files that the pod would have.
"""

import base64
import re
import shlex

from conformance.chart.rendering import pod_of, variables_of
from conformance.chart.shell import Operator
from tests.support.ports import free_ports
from tests.support.process import Server, http_get
from tests.support.program import KVSHIM

WITHOUT_KUBELET = """
kubectl() {
  if [ "$1" != exec ]; then command kubectl "$@"; return; fi
  while [ "$1" != -- ]; do shift; done; shift
  bash exec.sh "${@/\\/backups/$PWD/pod/backups}"
}
helm() {
  if [ "$1" = test ]; then bash test.sh; else command helm "${@/--wait/--wait=hookOnly}"; fi
}
"""


class FirstPod(Server):
    """Its file system is in the folder `pod`."""

    def __init__(self, operator: Operator) -> None:
        super().__init__(operator.directory / "pod.log")
        self.root = operator.directory / "pod"
        self._operator = operator
        self._ports = dict(zip(("2379", "2380", "2381"), free_ports(3), strict=True))
        for folder in ("tmp", "backups", "var/lib/kvshim"):
            (self.root / folder).mkdir(parents=True)

    def start(self) -> None:
        """With the release's present values. Waits only until it is live."""
        self.terminate()
        objects, secrets = self._operator.objects(), self._operator.secrets()
        for volume in pod_of(objects, "kvshim")["spec"]["volumes"]:
            (folder := self.root / "etc/kvshim" / volume["name"]).mkdir(parents=True, exist_ok=True)
            for key, data in secrets.get(volume.get("secret", {}).get("secretName"), {}).items():
                (folder / key).touch(0o600)
                (folder / key).write_bytes(base64.b64decode(data))
        variables = variables_of(objects, "kvshim", self._operator.namespace)
        variables = {name: self._local(value) for name, value in variables.items()}
        client = {"ETCDCTL_ENDPOINTS": variables["ETCD_ADVERTISE_CLIENT_URLS"]}
        self._write("exec.sh", variables | client, '"$@"')
        self.spawn([KVSHIM], variables)
        self.wait_started(lambda: self.passes("livez"))

    def passes(self, probe: str) -> bool:
        return http_get(f"http://127.0.0.1:{self._ports['2381']}/{probe}", 10)[0] == 200

    def enter(self, commands: str, code: int = 0) -> str:
        """Run the commands one by one, since each may change the test."""
        output = ""
        for command in commands.replace("\\\n", "").splitlines():
            if command.startswith("helm test"):
                self._write_test()
            output += self._operator.run(WITHOUT_KUBELET + command, code)
        return output

    def _write_test(self) -> None:
        (container,) = self._operator.objects()["Pod/kvshim-test"]["spec"]["containers"]
        secrets, variables = self._operator.secrets(), {}
        for each in container.get("env", ()):
            named = each["valueFrom"]["secretKeyRef"]
            variables[each["name"]] = base64.b64decode(
                secrets[named["name"]][named["key"]]
            ).decode()
        self._write("test.sh", variables, shlex.join(map(self._local, container["command"])))

    def _write(self, script: str, variables: dict[str, str], command: str) -> None:
        words = shlex.join(f"{name}={value}" for name, value in variables.items())
        (self._operator.directory / script).write_text(f"exec env {words} {command}\n")

    def _local(self, value: str) -> str:
        value = re.sub(r"//[\w.-]+:(\d+)", lambda at: f"//127.0.0.1:{self._ports[at[1]]}", value)
        return re.sub("(^|=)/", rf"\1{self.root}/", value)
