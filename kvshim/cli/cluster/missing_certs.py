"""The error of `kvshim certs` and `kvshim certs client` for a node without certificates."""

from pathlib import Path

from raft.paths import exists


def why_none(data_dir: Path) -> str:
    if not exists(data_dir):
        return (
            f"no certificates found, because {data_dir} does not exist: pass the node's --data-dir"
        )
    return (
        f"the data directory {data_dir} has no certificates from kvshim's own CA: if the cluster"
        " uses --peer-cert-file, `kvshim status` shows when those expire"
    )
