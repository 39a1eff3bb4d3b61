"""Each cell of the table of states. conformance/distributions follows the refusals' steps."""

from dataclasses import replace

import pytest

from kvshim.base.errors import KvshimError
from kvshim.cli.terminal import TERMINAL
from kvshim.config import service_variables
from kvshim.machine.facts import service_state
from kvshim.machine.facts.service_settings import config_of
from kvshim.machine.facts.state import HostState
from kvshim.machine.join.joining import check_before_joining, has_been_member
from kvshim.machine.setup import procedure, refusals
from kvshim.machine.setup.actions import ACTIONS, SetupAction
from kvshim.machine.setup.plan import SetupPlan
from kvshim.machine.setup.target import SetupTarget
from kvshim.pki.files import Pki
from kvshim.pki.tokens import JoinToken
from kvshim.store.backend.member_file import Began, WaitNote, WaitReason, change_member
from tests.machine.facts.made_up import CONFIG, MadeUpHost
from tests.support.distributions import SNAP, microk8s_files
from tests.support.messages import pattern, wording

OTHER_STORE, NO_NEW_CLUSTER = wording("setup.other_store"), wording("setup.no_new_cluster")
HOLDS_CLUSTER, OWN_CLUSTER = wording("setup.holds_cluster"), wording("setup.own_cluster")
CLONE = wording("join.is_first_node")
VOTER = "192.0.2.1:2380"

CELLS = {
    # setup; with --new-cluster; a join with another cluster's data, the first node's, or its own
    HostState.FRESH: (SetupAction.FOUND, SetupAction.FOUND, None, None, None),
    HostState.DATA_LOST: (NO_NEW_CLUSTER, SetupAction.FOUND_IF_TOLD, None, None, None),
    HostState.OTHER_STORE: (OTHER_STORE,) * 5,
    HostState.UNSERVED: (SetupAction.COMPLETE, HOLDS_CLUSTER, OWN_CLUSTER, CLONE, None),
    HostState.NODE: (SetupAction.CHANGE, HOLDS_CLUSTER, OWN_CLUSTER, CLONE, None),
    HostState.BYPASSED: (OTHER_STORE, HOLDS_CLUSTER, OWN_CLUSTER, CLONE, OTHER_STORE),
}


@pytest.fixture
def machine(tmp_path, monkeypatch):
    return MadeUpHost.below(tmp_path, monkeypatch)


def assert_gives(expected, function):
    if not isinstance(expected, str):
        assert function() is expected
        return
    with pytest.raises(KvshimError, match=pattern(expected)) as refusal:
        function()
    assert len(refusal.value.steps) > 1, "it names no way on"


def token_for(machine, *, is_own):
    pki = Pki.of(machine.data_dir)
    return JoinToken(bytes(16), pki.ca_fingerprint() if is_own and pki.exists() else "0" * 64)


def test_each_state_has_its_row():
    assert ACTIONS.keys() == CELLS.keys() == set(HostState)


@pytest.mark.parametrize("new_cluster", [False, True])
@pytest.mark.parametrize("state", HostState)
def test_setup_in_each_state(machine, state, new_cluster):
    machine.enter(state)
    plan, host = SetupPlan(machine.saved, {}), machine.read()
    expected = CELLS[state][new_cluster]
    assert_gives(
        expected, lambda: procedure._action(plan, host, new_cluster=new_cluster, fetches=False)
    )


@pytest.mark.parametrize(
    ("column", "began"),
    [(2, Began.FOUNDED), (3, Began.FOUNDED), (4, Began.JOINED)],
    ids=["other cluster", "first node", "joined"],
)
@pytest.mark.parametrize("state", HostState)
def test_join_in_each_state(machine, state, column, began):
    machine.enter(state, began)
    token = token_for(machine, is_own=column > 2)
    expected = CELLS[state][column]
    assert_gives(
        expected,
        lambda: check_before_joining(TERMINAL, machine.config, token, VOTER, replaces=False),
    )


def test_join_on_an_old_member_of_a_recovered_cluster_names_the_way_on(machine):
    machine.enter(HostState.NODE, Began.JOINED)
    change_member(machine.data_dir, lambda note: replace(note, wait=WaitNote(WaitReason.RECOVERED)))
    token = token_for(machine, is_own=True)
    assert_gives(
        wording("setup.replaced_cluster"),
        lambda: check_before_joining(TERMINAL, machine.config, token, VOTER, replaces=False),
    )


@pytest.mark.parametrize(
    ("variables", "is_guided"),
    [
        ("ETCD_DATA_DIR={data_dir}", True),
        (
            "ETCD_DATA_DIR={data_dir}\nETCD_INITIAL_CLUSTER_STATE=existing\nKVSHIM_SETUP_FOR=k3s",
            True,
        ),
        ("ETCD_DATA_DIR={data_dir}\nETCD_INITIAL_CLUSTER_STATE=existing", False),
        ("ETCD_DATA_DIR={data_dir}-other", False),
    ],
    ids=["bare", "node of setup", "node of install-service", "other directory"],
)
def test_lost_cluster_is_sent_to_the_guided_restore_where_that_works(
    machine, monkeypatch, variables, is_guided
):
    machine.write({"variables": variables.format(data_dir=machine.data_dir)})
    monkeypatch.setattr(service_variables, "VARIABLES", machine.root / "variables")
    monkeypatch.setattr(service_state, "has_systemd", lambda: True)
    refusal = refusals.no_new_cluster(machine.read(), {"backup-to": "/mnt/nas"}, {})
    by_hand = "" if is_guided else f" --data-dir {machine.data_dir}"
    assert f"`kvshim restore --from /mnt/nas{by_hand}`" in str(refusal)


@pytest.mark.parametrize("state", [HostState.OTHER_STORE, HostState.BYPASSED])
def test_refused_join_sends_a_single_server_to_the_move_of_setup(machine, state):
    machine.enter(state, Began.JOINED)
    token = token_for(machine, is_own=True)
    with pytest.raises(KvshimError) as refusal:
        check_before_joining(TERMINAL, machine.config, token, VOTER, replaces=False)
    (move,) = (step for step in refusal.value.steps if step.text == refusals.MOVE_BY_SETUP.text)
    assert move.command.split()[:2] == ["kvshim", "setup"]


def test_replacement_moves_the_data_by_itself(machine):
    machine.enter(HostState.NODE)
    assert (
        check_before_joining(
            TERMINAL, machine.config, token_for(machine, is_own=True), VOTER, replaces=True
        )
        is None
    )


def test_join_on_the_machine_that_printed_it_advises_no_removal(machine):
    machine.enter(HostState.NODE)
    token = token_for(machine, is_own=True)
    with pytest.raises(KvshimError, match=pattern(wording("setup.inviting_member"))) as refusal:
        check_before_joining(TERMINAL, machine.config, token, "127.0.0.1:2380", replaces=False)
    assert not any(step.command for step in refusal.value.steps)


@pytest.mark.parametrize("is_own", [False, True])
def test_refused_join_names_the_harmless_way_first_and_keeps_the_data_disk(machine, is_own):
    machine.enter(HostState.NODE)
    token = token_for(machine, is_own=is_own)
    with pytest.raises(KvshimError) as refusal:
        check_before_joining(TERMINAL, machine.config, token, VOTER, replaces=False)
    steps = refusal.value.steps
    assert {step.condition for step in steps if step.loses} == {steps[-1].condition}
    assert steps[0].condition != steps[-1].condition
    assert steps[-1].text.endswith(f"--data-dir={machine.data_dir}")


def test_replacement_on_a_trial_is_no_former_member(machine):
    def was_member(*, is_own):
        return has_been_member(machine.config, token_for(machine, is_own=is_own), replaces=True)

    assert was_member(is_own=True)
    machine.enter(HostState.NODE)
    assert (was_member(is_own=True), was_member(is_own=False)) == (True, False)


def test_prepared_store_is_refused_by_its_file(machine):
    machine.write({CONFIG: "datastore-endpoint: postgres://k3s:secret@db/k3s\n"})
    with pytest.raises(KvshimError, match=pattern(wording("setup.names_store"))) as refusal:
        procedure._action(SetupPlan({}, {}), machine.read(), new_cluster=False, fetches=False)
    assert str(machine.root / CONFIG) in str(refusal.value)
    assert "secret" not in str(refusal.value)


def test_prepared_settings_for_embedded_etcd_are_named(machine):
    machine.write(
        {CONFIG: "cluster-init: true\netcd-s3: true\netcd-expose-metrics: false\ntls-san: a"}
    )
    (note,) = SetupTarget(machine.read()).notes()
    assert note.endswith(": cluster-init, etcd-s3.")


def test_prepared_endpoint_without_certificates_still_gets_the_drop_in(machine):
    machine.write({CONFIG: "datastore-endpoint: https://127.0.0.1:2379\n"})
    assert SetupTarget(machine.read()).settings_file(machine.config) is not None


def test_further_server_is_told_of_version_token_settings_and_agent(machine):
    def told(*, is_empty):
        return "\n".join(
            SetupTarget(machine.read()).install_lines(machine.config, is_empty=is_empty)
        )

    names = ("INSTALL_K3S_VERSION=", "K3S_TOKEN=", "k3s --version", "config.yaml", "k3s-agent")
    assert not any(name in told(is_empty=True) for name in names)
    machine.write({"etc/systemd/system/k3s-agent.service": ""})
    assert all(name in told(is_empty=False) for name in names)


def test_settings_for_kubeadm_allow_a_second_machine(machine):
    machine.kind = "kubeadm"
    lines = SetupTarget(machine.read()).install_lines(machine.config, is_empty=True)
    assert any(line.startswith("  controlPlaneEndpoint: ") for line in lines)


def test_microk8s_joins_beside_its_own_dqlite_unless_others_share_that(machine):
    machine.kind, token = "microk8s", token_for(machine, is_own=True)
    machine.write(microk8s_files())
    check_before_joining(TERMINAL, machine.config, token, VOTER, replaces=False)

    machine.write({f"{SNAP}/var/lock/no-cert-reissue": ""})
    with pytest.raises(KvshimError, match=pattern(OTHER_STORE)):
        check_before_joining(TERMINAL, machine.config, token, VOTER, replaces=False)


def test_member_that_listens_on_loopback_with_tls_advertises_that():
    url = "https://127.0.0.1:2379"
    config = config_of(["--setup-for=k3s", "--client-tls", f"--listen-client-urls={url}"])
    assert list(map(str, config.advertise_client_urls)) == [url]
