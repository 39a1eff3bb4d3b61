"""Made-up files of K3s, k0s and MicroK8s, in their installers' layout, by their path below /."""

K3S_UNIT = "etc/systemd/system/k3s.service"
SNAP = "var/snap/microk8s/current"
SECRET = "made-up-secret"
K0S_CONFIG = f"""apiVersion: k0s.k0sproject.io/v1beta1
kind: ClusterConfig
spec:
  api:
    port: 6443
  storage:
    etcd:
      extraArgs: {{}}
# a comment

    type: etcd
  extensions:
    storage:
      type: external_storage
    helm:
      repositories:
      - password: {SECRET}
"""


def k3s_files(*flags: str) -> dict[str, str]:
    words = "".join(f"\t'{word}' \\\n" for word in (*flags, "--token", SECRET))
    start = f"ExecStart=k3s \\\n    server \\\n{words}"
    service = f"[Service]\nType=notify\nRestart=always\nEnvironmentFile=-/{K3S_UNIT}.env"
    return {K3S_UNIT: f"{service}\n{start}\n"}


def k0s_files(*flags: str) -> dict[str, str]:
    start = " ".join(("ExecStart=k0s controller", *flags))
    return {"etc/systemd/system/k0scontroller.service": f"[Service]\n{start}\n"}


def microk8s_files() -> dict[str, str]:
    backend = "var/kubernetes/backend"
    url = f"unix://${{SNAP_DATA}}/{backend}/kine.sock:12379"
    files = {
        "args/kube-apiserver": f'# the store\n--etcd-servers="{url}"\n--profiling=false',
        "args/k8s-dqlite": f"--storage-dir=${{SNAP_DATA}}/{backend}/\n--listen={url}\n",
        "var/lock/ha-cluster": "",
        f"{backend}/cluster.yaml": "- ID: 1\n  Address: 127.0.0.1:19001\n  Role: 0\n",
        f"{backend}/info.yaml": "ID: 1\nAddress: 127.0.0.1:19001\nRole: 0\n",
    }
    return {f"{SNAP}/{path}": text for path, text in files.items()}
