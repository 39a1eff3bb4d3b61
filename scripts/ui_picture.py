"""Takes docs/ui.png, the manual's picture of `kvshim ui`: `python -m scripts.ui_picture`.

The data is written by a real control plane with a simulated node. It needs what the part `users`
needs, and Debian's pngquant and fonts-inter.
"""

import subprocess
import time
from pathlib import Path
from tempfile import TemporaryDirectory

from conformance.kubernetes.client import MERGE_PATCH, ApiClient
from conformance.kubernetes.controllers import NODE, reconciling
from conformance.undo.control_plane import ControlPlane, control_plane
from tests.inspection.ui.browser import chromium, new_page, settle, sign_in
from tests.inspection.ui.support import running_ui

PICTURE = Path(__file__).parents[1] / "docs" / "ui.png"

HIDE_MACHINE = """
for (const each of document.querySelectorAll("#source .path, .command span")) {
  if (each.textContent.includes(" /")) each.remove();
}
"""
"""Removes this machine's name, and the options with temporary paths."""

APPLICATION = """
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME, labels: {app: NAME}}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      containers:
      - name: main
        image: registry.example.com/NAME:11.2.0
        env: [{name: LOG_LEVEL, value: info}, {name: DATABASE_HOST, value: db.monitoring.svc}]
        resources: {limits: {memory: 512Mi}, requests: {cpu: 100m, memory: 64Mi}}
---
apiVersion: v1
kind: Service
metadata: {name: NAME}
spec: {selector: {app: NAME}, ports: [{port: 80}]}
---
{apiVersion: v1, kind: Secret, metadata: {name: NAME}, stringData: {password: example}}
"""
DASHBOARD = """
---
apiVersion: v1
kind: ConfigMap
metadata: {name: grafana-dashboard-k8s-resources-NAME}
data: {refresh: 30s}
"""


def manifests(template: str, *names: str) -> str:
    return "".join(template.replace("NAME", name) for name in names)


def heartbeat(api: ApiClient) -> None:
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() // 5 * 5))
    status = {"conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": now}]}
    path = f"/api/v1/nodes/{NODE}/status"
    api.patch(path, {"status": status}, MERGE_PATCH, fieldManager="kubelet")


def operate(plane: ControlPlane) -> None:
    """Deploy twice, and delete a namespace of some 200 objects."""
    run = plane.terminal.run

    def apply(namespace: str, text: str) -> None:
        (plane.terminal.directory / "source.yaml").write_text(text)
        run(f"kubectl apply -n {namespace} -f source.yaml")

    applications = manifests(APPLICATION, "grafana", "kube-state-metrics", "prometheus-operator")
    dashboards = manifests(DASHBOARD, "workload", "workloads-namespace")
    for namespace in ("monitoring", "staging"):
        run(f"kubectl create namespace {namespace}")
        apply(namespace, applications + dashboards)
    apply("staging", manifests(APPLICATION, *(f"checkout-preview-{n}" for n in range(410, 435))))
    run("kubectl wait -A --for=condition=Available deploy --all --timeout=170s")
    run("kubectl label namespace monitoring team=platform")
    run("kubectl rollout restart -n monitoring deploy/kube-state-metrics")
    run("kubectl rollout pause -n monitoring deploy/grafana")
    run("kubectl rollout status -n monitoring deploy/kube-state-metrics")
    apply("monitoring", dashboards.replace("30s", "5s"))
    run("kubectl delete namespace staging")
    grafana = manifests(APPLICATION, "grafana").replace("11.2.0", "11.3.1")
    apply("monitoring", grafana.replace("512Mi", "128Mi").replace("db.monitoring", "db.staging"))
    run("kubectl delete -n monitoring secret prometheus-operator")


def photograph(plane: ControlPlane) -> bytes:
    directory = plane.terminal.directory
    source = ["--data-dir", plane.datastore.data_dir]
    with (
        running_ui(directory, *source, "--encryption-config", directory / "encryption.json") as ui,
        chromium("--disable-lcd-text") as browser,
    ):
        page = new_page(browser, viewport={"width": 1360, "height": 860})
        sign_in(page, ui)
        page.click("#changes a:has-text('deployments/monitoring/grafana')")
        page.wait_for_selector("#copy-undo")
        settle(page)
        page.mouse.move(0, 0)
        page.evaluate(HIDE_MACHINE)
        return page.screenshot()


def main() -> None:
    with (
        TemporaryDirectory(prefix="") as directory,
        control_plane(Path(directory), ["--etcd-compaction-interval=0", "--event-ttl=1h"]) as plane,
        reconciling(plane.apiserver, heartbeat),
    ):
        operate(plane)
        picture = photograph(plane)
    PICTURE.write_bytes(subprocess.check_output(["pngquant", "--nofs", "-"], input=picture))


if __name__ == "__main__":
    main()
