"""A datastore that requires certificates, and its client."""

from dataclasses import dataclass, field

import grpc

from tests.serving.api.users import UserClient
from tests.support.authority import Authority
from tests.support.datastore import Datastore
from tests.support.grpc_client import OPTIONS


@dataclass(slots=True)
class TlsDatastore(Datastore):
    """A server reached without TLS, and by TLS with a certificate."""

    authority: Authority = field(kw_only=True)
    secure_port: int = 0

    @property
    def secure_target(self) -> str:
        return f"127.0.0.1:{self.secure_port}"

    def command(self) -> list[str]:
        mine = self.authority.issue("server")
        return [
            *Datastore.command(self),
            f"--listen-client-urls={self.client_url},https://{self.secure_target}",
            f"--cert-file={mine.cert_file}",
            f"--key-file={mine.key_file}",
            f"--trusted-ca-file={self.authority.ca_file}",
            "--client-cert-auth",
            "--bcrypt-cost=4",
        ]


class TlsClient(UserClient):
    """A client with a certificate, and perhaps a token."""

    def __init__(self, store, name, *metadata):
        issued = store.authority.issue(name)
        credentials = grpc.ssl_channel_credentials(
            store.authority.ca_file.read_bytes(), issued.key_pem, issued.cert_pem
        )
        channel = grpc.secure_channel(store.secure_target, credentials, options=OPTIONS)
        super().__init__(store.secure_target, *metadata, channel=channel)
