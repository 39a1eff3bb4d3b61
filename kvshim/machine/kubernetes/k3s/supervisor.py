"""Asks this machine's K3s to rotate its token.

`k3s token rotate` makes the same request, but would show the new token in its arguments.
"""

import json
import ssl
from base64 import b64encode
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.machine.kubernetes.k3s.bootstrap import password_in
from kvshim.machine.kubernetes.k3s.settings import K3sSettings

_SECONDS_MAX: Final = 60.0


def request_rotation(k3s: K3sSettings, old: str, new: str) -> None:
    """K3s then also saves its files to `/bootstrap/`, even for the same token.

    Raises `KvshimError`.
    """
    host = k3s.text("bind-address")
    host = "127.0.0.1" if host in ("", "0.0.0.0", "::") else host
    port = k3s.text("supervisor-port") or k3s.text("https-listen-port") or 6443
    login = b64encode(f"server:{password_in(old)}".encode()).decode()
    body = json.dumps({"newToken": f"K10::server:{password_in(new)}"})
    try:
        tls = ssl.create_default_context(cafile=k3s.server_dir / "tls/server-ca.crt")
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT  # as Go, which K3s's CAs are made for
        with closing(HTTPSConnection(host, int(port), timeout=_SECONDS_MAX, context=tls)) as server:
            server.request("PUT", "/v1-k3s/token", body, {"Authorization": f"Basic {login}"})
            status = server.getresponse().status
    except (OSError, HTTPException, ValueError) as error:
        raise KvshimError(f"cannot reach K3s at {host}:{port}: {error}") from None
    if status != HTTPStatus.OK:
        raise KvshimError(f"K3s refused to set its token (HTTP {status}): see `journalctl -u k3s`")
