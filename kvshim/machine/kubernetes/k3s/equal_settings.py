"""The settings that must be equal on all K3s servers. With an external store, K3s does not check.

Any member can write any Node. So a value reaches a file or the terminal only if it is in this
table and matches its pattern, and none of them is a path or another program's argument.
"""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_network
from pathlib import Path
from typing import Final, NamedTuple

from kvshim.machine.kubernetes.foreign_settings import is_true
from kvshim.machine.kubernetes.k3s.settings import K3sSettings


class _Rule(NamedTuple):
    default: str
    pattern: str
    is_list: bool = False


_SWITCH: Final = _Rule("false", "true|false")
_ADDRESS: Final = "[0-9a-fA-F.:]{2,45}"
_NETWORKS: Final = f"{_ADDRESS}/[0-9]{{1,3}}(,{_ADDRESS}/[0-9]{{1,3}})?"
_RULES: Final = {
    "cluster-cidr": _Rule("10.42.0.0/16", _NETWORKS, is_list=True),
    "service-cidr": _Rule("10.43.0.0/16", _NETWORKS, is_list=True),
    "cluster-dns": _Rule("10.43.0.10", f"{_ADDRESS}(,{_ADDRESS}){{0,7}}", is_list=True),
    "cluster-domain": _Rule("cluster.local", "[a-zA-Z0-9][a-zA-Z0-9.-]{0,252}"),
    "secrets-encryption": _SWITCH,
    "secrets-encryption-provider": _Rule("aescbc", "aescbc|secretbox"),
    "flannel-backend": _Rule("vxlan", "none|vxlan|host-gw|wireguard-native"),
    "flannel-ipv6-masq": _SWITCH,
    "flannel-external-ip": _SWITCH,
    "egress-selector-mode": _Rule("agent", "agent|cluster|pod|disabled"),
    "embedded-registry": _SWITCH,
    "supervisor-metrics": _SWITCH,
    "disable-cloud-controller": _SWITCH,
    "disable-helm-controller": _SWITCH,
    "disable-network-policy": _SWITCH,
    "disable": _SWITCH,  # whether the list has servicelb
}
_HEADER: Final = (
    "# Taken by kvshim from the cluster's servers. Your own value replaces one of these."
)

type Values = Mapping[str, str]
"""The value in force of each setting in the table."""


def path_of(found: K3sSettings) -> Path:
    """It sorts early, so that the user's drop-ins win."""
    return found.drop_in.with_name("00-kvshim-cluster.yaml")


def values_in(flags: Iterable[tuple[str, str]]) -> Values:
    """What these flags amount to, in the order in which K3s gets them."""
    given: dict[str, list[str]] = {}
    for name, text in flags:
        given.setdefault(name, []).append(text)
    values = {name: _value(name, given.get(name, ())) for name in _RULES}
    if "cluster-dns" not in given:
        with suppress(ValueError, IndexError):
            networks = (ip_network(x, strict=False) for x in values["service-cidr"].split(","))
            values["cluster-dns"] = ",".join(str(network[10]) for network in networks)
    return values


def values_of(found: K3sSettings) -> Values:
    return values_in((name, x.text) for name, texts in found.settings.items() for x in texts)


def differing(servers: Mapping[str, Values]) -> list[str]:
    return [name for name in _RULES if len({each[name] for each in servers.values()}) > 1]


def described(name: str, servers: Mapping[str, Values]) -> str:
    """Such as "flannel-backend is none on one and two, but vxlan on three"."""
    by_value: dict[str, list[str]] = {}
    for server, values in servers.items():
        by_value.setdefault(values[name], []).append(server)
    parts = (
        f"{text if _is_valid(name, text) else 'an unknown value'} on {' and '.join(names)}"
        for text, names in by_value.items()
    )
    return f"{'`disable: servicelb`' if name == 'disable' else name} is {', but '.join(parts)}"


def taken(own: K3sSettings, servers: Mapping[str, Values]) -> tuple[list[str], list[str]]:
    """The drop-in's lines, and the problems. `own` is read without that drop-in.

    The user's own value must be that of a server. Any other is taken if all servers agree.
    """
    lines, problems, own_values = [], [], values_of(own)
    for name, rule in _RULES.items():
        text, *others = dict.fromkeys(each[name] for each in servers.values())
        if given := own.settings.get(name):
            if own_values[name] not in (text, *others):
                finding = described(name, {**servers, "this machine": own_values})
                problems.append(f"K3s's {finding}: correct or remove it in {given[-1].origin}")
        elif others or not _is_valid(name, text):
            problems.append(
                f"K3s's {described(name, servers)}: set the right value in {own.config_file}"
            )
        elif text != rule.default:
            value = text if rule is _SWITCH else json.dumps(text)
            lines.append("disable+: [servicelb]" if name == "disable" else f"{name}: {value}")
    return lines, problems


def file_text(lines: Sequence[str]) -> str:
    return "".join(f"{line}\n" for line in (_HEADER, *lines)) if lines else ""


def _value(name: str, texts: Sequence[str]) -> str:
    rule = _RULES[name]
    items = [item.strip() for text in texts for item in text.split(",")]
    if name == "disable":
        return json.dumps("servicelb" in items)
    if not texts:
        return rule.default
    if rule is _SWITCH:
        return json.dumps(is_true(texts[-1]))
    return ",".join(items) if rule.is_list else texts[-1]


def _is_valid(name: str, text: str) -> bool:
    return re.fullmatch(_RULES[name].pattern, text) is not None
