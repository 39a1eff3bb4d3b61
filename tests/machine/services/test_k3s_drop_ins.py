"""The leases that `setup` gives K3s, and the settings that a new server takes from the Nodes."""

from unittest.mock import MagicMock, Mock

import pytest

from kvshim.base.errors import KvshimError
from kvshim.machine.kubernetes.k3s.steps import K3s
from kvshim.machine.kubernetes.programs import run_step
from kvshim.machine.services import k3s_drop_ins, k3s_hooks
from kvshim.machine.setup.target import SetupTarget
from tests.machine.facts.made_up import CONFIG, DROP_IN, ON_SQLITE, SERVER, MadeUpHost, k3s_node
from tests.support.distributions import k3s_files
from tests.support.messages import says, wording

LEASES, TAKEN = f"{CONFIG}.d/zz-kvshim-leases.yaml", f"{CONFIG}.d/00-kvshim-cluster.yaml"
CONTROLLERS, SCHEDULER, CLOUD = LISTS = [
    f"kube-{name}-arg" for name in ("controller-manager", "scheduler", "cloud-controller-manager")
]
LONGER = {
    "leader-elect-lease-duration": "45s",
    "leader-elect-renew-deadline": "30s",
    "leader-elect-retry-period": "5s",
}


@pytest.fixture
def machine(tmp_path, monkeypatch):
    return MadeUpHost.below(tmp_path, monkeypatch)


def said_to(dialog):
    return [line for call in dialog.say.call_args_list for line in call.args]


def write_leases(machine):
    """The lists that then have the longer leases, and what was said."""
    k3s_drop_ins.write_leases(dialog := Mock(), machine.read().kubernetes)
    found = machine.read().kubernetes
    return [x for x in LISTS if LONGER.items() <= found.passed(x).items()], said_to(dialog)


def test_leases_are_added_to_the_users_arguments_once(machine):
    machine.write({**ON_SQLITE, **DROP_IN, f"{CONFIG}.d/my.yaml": f"{SCHEDULER}: [v=2]"})
    assert LEASES in "".join(k3s_drop_ins.described(machine.read().kubernetes))

    lists, (said,) = write_leases(machine)

    assert lists == LISTS
    assert says(said, wording("setup.k3s_leases_updated"))
    assert machine.read().kubernetes.passed(SCHEDULER) == {"v": "2", **LONGER}
    assert write_leases(machine) == (LISTS, [])
    assert not list(k3s_drop_ins.described(machine.read().kubernetes))


@pytest.mark.parametrize(
    ("files", "skipped"),
    [
        ({CONFIG: f"{CONTROLLERS}: leader-elect-lease-duration=20s"}, CONTROLLERS),
        ({CONFIG: "kube-controller-arg: [--leader-elect=false]"}, CONTROLLERS),
        ({f"{CONFIG}.d/zzz.yaml": "kube-cloud-controller-arg+: [leader-elect]"}, CLOUD),
        (k3s_files(f"--{SCHEDULER}", "--leader-elect-retry-period=1s"), SCHEDULER),
        ({CONFIG: f"{SCHEDULER}: config=/etc/scheduler.yaml"}, SCHEDULER),
    ],
)
def test_component_with_the_users_election_is_left_alone_also_later(machine, files, skipped):
    write_leases(machine)
    machine.write(files)
    assert write_leases(machine)[0] == [name for name in LISTS if name != skipped]
    assert skipped not in (machine.root / LEASES).read_text()


def test_start_of_k3s_makes_way_for_a_lease_that_the_user_has_set_since(machine, monkeypatch):
    for name in ("K3sStore", "watch_token", "give_token"):
        monkeypatch.setattr(k3s_hooks, name, MagicMock())
    monkeypatch.setattr(k3s_hooks, "service_tokens", lambda: Mock(k3s=machine.read().kubernetes))
    write_leases(machine)
    machine.write({CONFIG: f"{SCHEDULER}: leader-elect-lease-duration=20s"})

    k3s_hooks.before_start(Mock())

    found = machine.read().kubernetes
    assert found.passed(SCHEDULER) == {"leader-elect-lease-duration": "20s"}
    assert found.passed(CONTROLLERS) == LONGER


def test_file_goes_when_the_user_sets_all_elections(machine):
    write_leases(machine)
    machine.write({CONFIG: "".join(f"{name}: leader-elect=false\n" for name in LISTS)})
    write_leases(machine)
    assert not (machine.root / LEASES).exists()


@pytest.mark.parametrize("way", ["at once", "by the plan"])
def test_way_back_removes_the_leases(machine, way):
    machine.write(ON_SQLITE)
    found = K3s(machine.root)
    by_plan = [each for each in found.procedure().undo if not each.startswith("systemctl")]
    machine.write(DROP_IN)
    write_leases(machine)
    run_step(found.move_commands().switch_back if way == "at once" else by_plan)
    assert not list(found.drop_in.parent.iterdir())


def test_other_distributions_get_nothing(machine):
    machine.kind = "k0s"
    found, client = machine.read().kubernetes, Mock()
    k3s_drop_ins.write_leases(Mock(), found)
    assert k3s_drop_ins.take_settings(Mock(), found, client) == []
    assert not client.mock_calls
    assert not list(machine.root.iterdir())


def join(machine, *nodes):
    """The drop-in's settings, the problems, and the next steps."""
    host, dialog, client = machine.read(), Mock(), Mock()
    client.values = {"/registry/minions/": nodes}.get
    problems = k3s_drop_ins.take_settings(dialog, host.kubernetes, client)
    path = machine.root / TAKEN
    lines = path.read_text().splitlines()[1:] if path.exists() else []
    assert [line.strip() for line in said_to(dialog)[1:]] == lines, "it shows what it wrote"
    steps = SetupTarget(host).install_lines(machine.config, is_empty=False)
    return lines, problems, "\n".join(steps)


def test_only_the_listed_settings_are_taken(machine):
    flags = [
        *("--flannel-backend=vxlan", "--flannel-backend=none", "--secrets-encryption"),
        *("--cluster-cidr=10.8.0.0/16", "--cluster-cidr=fd00:8::/56", "--embedded-registry=false"),
        *("--disable=traefik, servicelb", "--cluster-domain=no", "--data-dir=/srv", "--token=***"),
        *("--kubelet-arg", "--cluster-dns=169.254.20.10", "--egress-selector-mode=agent"),
    ]
    lines, problems, steps = join(machine, k3s_node("one", *flags))
    assert lines == [
        'cluster-cidr: "10.8.0.0/16,fd00:8::/56"',
        'cluster-domain: "no"',
        "secrets-encryption: true",
        'flannel-backend: "none"',
        "disable+: [servicelb]",
    ]
    assert not problems
    assert steps.endswith("| INSTALL_K3S_VERSION=v1.37.4+k3s1 K3S_TOKEN=TOKEN sh -")


def test_agents_and_unreadable_nodes_leave_the_version_to_the_user(machine):
    server = k3s_node("one", "--secrets-encryption")
    agent = k3s_node("two", "--secrets-encryption", "--node-role.kubernetes.io/control-plane")
    nodes = [
        agent.replace(b"control-plane\x12", b"control-plain\x12"),
        server[:-9],
        server.replace(b'["server"', b"[12345678"),
        server.replace(b"node-args", b"node-envs"),
        k3s_node("one\x1b[2J", "--secrets-encryption"),
        b"k8s:enc:aescbc:v1:key:" + server,
    ]
    lines, problems, steps = join(machine, *nodes)
    assert (lines, problems) == ([], [])
    assert "INSTALL_K3S_VERSION=VERSION " in steps


@pytest.mark.parametrize(
    "name", ["cluster-domain", "cluster-cidr", "cluster-dns", "flannel-backend"]
)
def test_text_of_a_node_reaches_neither_the_file_nor_the_terminal(machine, name):
    node = k3s_node("one", f"--{name}=fd00::1\ndata-dir: /odd", version="v1.37.4+k3s1; odd")
    lines, (problem,), steps = join(machine, node)
    assert lines == []
    assert says(problem, wording("setup.k3s_choose_value"), name)
    assert "odd" not in problem + steps


@pytest.mark.parametrize(
    "own", [{CONFIG: "flannel-backend: host-gw"}, k3s_files("--flannel-backend=host-gw")]
)
def test_users_own_value_is_refused_and_never_overridden_by_an_earlier_join(machine, own):
    node = k3s_node("one", "--flannel-backend=none")
    join(machine, node)
    machine.write(own)
    lines, (problem,), _ = join(machine, node)
    assert lines == []
    assert says(problem, wording("setup.k3s_own_value"), "none on one", "host-gw", *own)


def test_users_equal_value_is_not_repeated(machine):
    machine.write(k3s_files("--service-cidr=10.9.0.0/16", "--cluster-dns=10.9.0.10"))
    lines, problems, steps = join(machine, k3s_node("one", "--service-cidr=10.9.0.0/16"))
    assert (lines, problems) == ([], [])
    assert says(steps, wording("setup.k3s_version_needed", version="v1.37.4+k3s1"))


def test_user_chooses_between_servers_that_differ(machine):
    nodes = k3s_node("one", "--secrets-encryption"), k3s_node("two")
    lines, (problem,), _ = join(machine, *nodes)
    assert lines == []
    assert says(problem, wording("setup.k3s_choose_value"), "true on one", "false on two", CONFIG)
    machine.write({CONFIG: "secrets-encryption: true"})
    assert join(machine, *nodes)[:2] == ([], [])


def test_lost_server_counts_only_if_all_are_lost(machine):
    lost = k3s_node("old", "--secrets-encryption", version="v1.38.0+k3s1", ready="Unknown")
    assert join(machine, lost)[:2] == (["secrets-encryption: true"], [])
    lines, problems, steps = join(machine, lost, k3s_node("one", ready="False"))
    assert (lines, problems) == ([], [])
    assert "v1.38" not in steps


def test_new_server_gets_the_newest_version_of_an_upgrade(machine):
    versions = {"one": "v1.37.9+k3s2", "two": "v1.37.10+k3s1"}
    steps = join(machine, *(k3s_node(name, version=x) for name, x in versions.items()))[2]
    assert says(steps, wording("setup.k3s_versions_differ"), *versions.values())
    assert "INSTALL_K3S_VERSION=v1.37.10+k3s1 " in steps


@pytest.mark.parametrize("nodes", [[], [k3s_node("one")]], ids=["no Node", "a Node"])
@pytest.mark.parametrize("unit", [{}, k3s_files()], ids=["absent", "installed"])
def test_token_that_is_in_place_is_not_asked_for(machine, nodes, unit):
    machine.write(unit)
    assert "token" in join(machine, *nodes)[2]
    machine.write({f"{SERVER}/token": "made-up"})
    assert "token" not in join(machine, *nodes)[2].lower()


def test_failed_read_is_a_problem(machine):
    client = Mock(**{"values.side_effect": KvshimError("no leader")})
    (problem,) = k3s_drop_ins.take_settings(Mock(), machine.read().kubernetes, client)
    assert says(problem, wording("setup.k3s_nodes_unread", error="no leader"))


def test_setting_that_the_installer_repeats_is_not_given_twice(machine):
    network = "--cluster-cidr=10.8.0.0/16"
    join(machine, k3s_node("one", network, "--secrets-encryption"))
    machine.write(k3s_files(network))

    k3s_drop_ins.make_way(Mock(), machine.read().kubernetes)

    settings = machine.read().kubernetes.settings
    assert [len(settings[name]) for name in ("cluster-cidr", "secrets-encryption")] == [1, 1]


def test_agent_token_of_the_servers_must_be_set_here_too(machine):
    node = k3s_node("one", "--agent-token=********")
    (problem,) = join(machine, node)[1]
    assert says(problem, wording("k3s_token.agent"))
    machine.write({CONFIG: "agent-token-file: /etc/agent-token"})
    assert join(machine, node)[1] == []
