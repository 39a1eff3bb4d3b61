"""The certificates of the matrix. All cases of one setup share a CA file, and so a server."""

from dataclasses import dataclass, field
from pathlib import Path

from cryptography.hazmat.primitives.serialization import Encoding

from conformance.certificates.issuing import BARE, KEYS, LEAF, NO_KEY_IDS, Pair, revocation_list

PAST, FUTURE = (-9, -1), (1, 9)
ALLOWED_HOST, ALLOWED_NAME = "api.example.org", "member"


@dataclass(frozen=True)
class CertificateCase:
    name: str
    leaf: Pair
    chain: Path
    """What is presented."""
    host: str = "127.0.0.1"
    """The name by which it is dialled."""
    revoked: bool = False
    stranger: bool = False
    """No signatures lead from a trusted CA to it."""


@dataclass
class TrustSetup:
    """The files and flags of a server, and the certificates to present to it."""

    shop: object
    flags: list[str] = field(default_factory=list)
    trusted: list[Pair] = field(default_factory=list)
    cases: list[CertificateCase] = field(default_factory=list)

    def __post_init__(self):
        self.ca_file = self.shop.write(b"")
        self.root = self.trust(self.shop.ca())
        hosts = f"{LEAF['subjectAltName']},DNS:{ALLOWED_HOST}"
        self.own = self.shop.leaf(self.root, name=ALLOWED_NAME, subjectAltName=hosts)

    def trust(self, pair):
        self.trusted.append(pair)
        self.ca_file.write_bytes(self.ca_file.read_bytes() + pair.cert.read_bytes())
        return pair

    def add(self, name, leaf, *sent, **facts):
        self.cases.append(CertificateCase(name, leaf, self.shop.bundle(leaf, *sent), **facts))
        return leaf

    def revoke(self, lists):
        file = self.shop.write(lists)
        self.flags += [f"--client-crl-file={file}", f"--peer-crl-file={file}"]


def plain(shop):
    setup = TrustSetup(shop)
    for group in (_recipes, _chains, _flawed_cas, _usages, _names, _keys, _strangers):
        group(setup, setup.add, shop.ca, shop.leaf)
    return setup


def _recipes(setup, add, ca, leaf):
    """With the extensions that these tools set."""
    rsa = {"key": "RSA 2048"}
    usage = "critical,digitalSignature,keyEncipherment,keyCertSign"
    options = {"subjectAltName": "DNS:etcd-ca", "options": ("-set_serial", "0")}
    kubeadm = setup.trust(ca(name="etcd-ca", keyUsage=usage, **options, **rsa))
    add("kubeadm's peer", leaf(kubeadm, subjectKeyIdentifier="none", **rsa))
    client = {"extendedKeyUsage": "clientAuth", "subjectAltName": None, **rsa}
    add("kubeadm's client", leaf(kubeadm, subjectKeyIdentifier="none", **client))
    cfssl = setup.trust(ca(basicConstraints="critical,CA:TRUE,pathlen:2", **rsa))
    add("cfssl's peer", leaf(cfssl))
    add("cfssl's server", leaf(cfssl, extendedKeyUsage="serverAuth"))
    empty = client | {"subjectAltName": "DER:30028200"}
    add("cfssl's client with an empty host", leaf(cfssl, **empty))
    openssl = setup.trust(ca(keyUsage=None, **rsa))
    add("`openssl x509 -req` without extensions", leaf(openssl, **BARE, **rsa))
    only_hosts = BARE | {"subjectAltName": LEAF["subjectAltName"]}
    add("`openssl x509 -req` with only hosts", leaf(openssl, **only_hosts, **rsa))
    add(
        "Kubernetes' openssl recipe: RSA without `digitalSignature`",
        leaf(
            openssl,
            keyUsage="keyEncipherment,dataEncipherment",
            authorityKeyIdentifier="keyid,issuer:always",
            **rsa,
        ),
    )
    self_signed = only_hosts | {"basicConstraints": "critical,CA:TRUE"}
    add("`openssl req -x509`, itself in the CA file", setup.trust(leaf(None, **self_signed)))


def _chains(setup, add, ca, leaf):
    upper = ca(setup.root)
    lower = ca(upper)
    add("intermediate sent", leaf(upper), upper)
    add("intermediate and root sent", leaf(upper), upper, setup.root)
    add("two intermediates in the wrong order", leaf(lower), upper, lower)
    add("an unrelated CA sent", leaf(setup.root), ca())
    add("intermediate not sent", leaf(upper), stranger=True)
    add("intermediate and root in the CA file", leaf(setup.trust(ca(setup.root))))
    company = ca()
    own, sibling = setup.trust(ca(company)), ca(company)
    add("only the intermediate in the CA file", leaf(own))
    add("only the intermediate in the CA file, root sent", leaf(own), own, company)
    add("below that intermediate", leaf(below := ca(own)), below)
    add("sibling of that intermediate", leaf(sibling), sibling, company, stranger=True)
    add("from the root of that intermediate", leaf(company), own, company, stranger=True)
    pinned = add("the certificate itself in the CA file", setup.trust(leaf(company)))
    add("signed by a certificate in the CA file that is not a CA", leaf(pinned), pinned)
    add("expired, and itself in the CA file", setup.trust(leaf(company, days=PAST)))
    add("expired", leaf(setup.root, days=PAST))
    add("not valid yet", leaf(setup.root, days=FUTURE))
    old = setup.trust(ca(name="renewed", days=PAST))
    add("expired and renewed CA in the file", leaf(setup.trust(ca(name="renewed", key=old))))
    old = setup.trust(ca(setup.root, name="stale", days=PAST))
    new = ca(setup.root, name="stale", key=old)
    add("renewed intermediate sent, expired one in the CA file", leaf(new), new)


def _flawed_cas(setup, add, ca, leaf):
    flaws = {
        "that has expired": {"days": PAST},
        "without `keyCertSign`": {"keyUsage": "digitalSignature"},
        "without basic constraints": {"basicConstraints": None},
        "without extensions": BARE,
        "only for servers": {"extendedKeyUsage": "serverAuth"},
        "constrained to this host": {"nameConstraints": "permitted;DNS:localhost"},
        "constrained to other hosts": {"nameConstraints": "permitted;DNS:example.org"},
        "with RSA 1024": {"key": "RSA 1024"},
    }
    company = ca()
    for flaw, changes in flaws.items():
        add(f"root {flaw}", leaf(setup.trust(ca(**changes))))
        add(f"trusted intermediate {flaw}", leaf(setup.trust(ca(company, **changes))))
    below = ca(setup.trust(ca(company, basicConstraints="critical,CA:TRUE,pathlen:0")))
    add("path too long", leaf(below), below)


def _usages(setup, add, _ca, leaf):
    for extension, values in {
        "keyUsage": (None, "digitalSignature", "keyAgreement"),
        "extendedKeyUsage": (None, "clientAuth", "anyExtendedKeyUsage", "codeSigning"),
        "nsCertType": ("server", "client"),
    }.items():
        for value in values:
            name = f"`{extension}={value}`" if value else f"no `{extension}`"
            add(name, leaf(setup.root, **{extension: value}))
    add("unknown critical extension", leaf(setup.root, **{"1.2.3.4": "critical,DER:0500"}))


def _names(setup, add, ca, leaf):
    add("other hosts", leaf(setup.root, subjectAltName="IP:127.0.0.9"))
    add(
        "host only as the common name",
        leaf(setup.root, name="localhost", subjectAltName=None),
        host="localhost",
    )
    add("dialled by its DNS name", leaf(setup.root), host="localhost")
    add("no key IDs", leaf(setup.root, **NO_KEY_IDS))
    same = setup.trust(ca(name="same"))
    add("subject of its CA", leaf(same, name="same"))
    add("subject of its CA, no key IDs", leaf(same, name="same", **NO_KEY_IDS))
    twins = [setup.trust(ca(name="twin")) for _ in range(2)]
    for which, twin in zip(("first", "second"), twins, strict=True):
        add(f"{which} of two CAs with one subject", leaf(twin))
        add(f"{which} of two CAs with one subject, no key IDs", leaf(twin, **NO_KEY_IDS))
    odd = "ü/O=a+b \\ '$(false)\x1b"
    add("expired, with an odd name", leaf(setup.root, name=odd, days=PAST))


def _keys(setup, add, ca, leaf):
    for key in KEYS:
        add(f"{key} key", leaf(setup.root, key=key))
    add("Ed25519 CA", leaf(setup.trust(ca(key="Ed25519"))))
    old = setup.trust(ca(key="RSA 2048", options=["-sha1"]))
    add("root signed with SHA-1", leaf(old))
    add("signed with SHA-1", leaf(old, options=["-sha1"]))
    add("signed with SHA-512", leaf(old, options=["-sha512"]))
    pss = ["-sigopt", "rsa_padding_mode:pss", "-sigopt", "rsa_pss_saltlen:digest"]
    add("signed with RSA-PSS", leaf(old, options=pss))


def _strangers(setup, add, ca, leaf):
    """OpenSSL gives most of them the same reasons as certificates of a trusted CA."""
    namesake = ca(name="same")
    for name, pair in {
        "another CA": leaf(ca()),
        "self-signed": leaf(None),
        "self-signed with RSA 1024": leaf(None, key="RSA 1024"),
        "another CA with the same subject": leaf(namesake, **NO_KEY_IDS),
        "the same, with a wrong usage": leaf(namesake, keyUsage="cRLSign", **NO_KEY_IDS),
    }.items():
        add(name, pair, stranger=True)
    add("signed by a client", leaf(client := leaf(setup.root)), client, stranger=True)


def der_list(shop):
    setup, ca, leaf = TrustSetup(shop), shop.ca, shop.leaf
    root, add, counted = setup.root, setup.add, ("-set_serial", "4096")
    add("not on the list", leaf(root))
    sent, trusted, upper = ca(root), setup.trust(ca(root)), setup.trust(ca(root))
    revoked = [
        add("revoked", leaf(root, options=counted), revoked=True),
        add("revoked and expired", leaf(root, days=PAST), revoked=True),
        add("revoked by another CA's list", leaf(setup.trust(ca())), revoked=True),
    ]
    add("revoked intermediate sent", leaf(sent), sent, revoked=True)
    add("revoked intermediate in the CA file", leaf(trusted), revoked=True)
    add("revoked CA above its CA, both in the CA file", leaf(setup.trust(ca(upper))), revoked=True)
    other = ca(setup.trust(ca()), options=counted)
    add("its intermediate has a small serial number that another CA revoked", leaf(other), other)
    setup.revoke(revocation_list(root, [*revoked, sent, trusted, upper], Encoding.DER))
    return setup


def pem_lists(shop):
    setup, leaf, counted = TrustSetup(shop), shop.leaf, ("-set_serial", "4096")
    first, second = setup.root, setup.trust(shop.ca())
    setup.add("not revoked, with lists in PEM", leaf(first, options=counted))
    revoked = {
        first: setup.add("on the first list in PEM", leaf(first), revoked=True),
        second: setup.add("on the second list in PEM", leaf(second, options=counted), revoked=True),
    }
    setup.revoke(b"".join(revocation_list(ca, [one], Encoding.PEM) for ca, one in revoked.items()))
    return setup


def allowed_names(shop):
    setup = TrustSetup(shop)
    setup.flags.append(f"--client-cert-allowed-hostname={ALLOWED_HOST}")
    setup.flags.append(f"--peer-cert-allowed-cn={ALLOWED_NAME}")
    for case, (name, host) in {
        "allowed names": (ALLOWED_NAME, ALLOWED_HOST),
        "allowed names in upper case": (ALLOWED_NAME.upper(), ALLOWED_HOST.upper()),
        "wildcard for the allowed host": ("", "*.example.org"),
        "wildcard above the allowed host": ("", "*.org"),
        "allowed host as the common name": (ALLOWED_HOST, "localhost"),
    }.items():
        hosts = f"IP:127.0.0.1,DNS:{host}"
        setup.add(case, shop.leaf(setup.root, name=name, subjectAltName=hosts))
    return setup
