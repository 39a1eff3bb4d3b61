"""What an operator does, also at a bad moment. A change that fails is finished while healing."""

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.messages import wording
from tests.system.weeks import etcd_restore, healing, judge, membership, moved_data
from tests.system.weeks.machine import NAMES, NEVER_AGAIN
from tests.system.weeks.model import EVERYONE, NOBODY, Condition, Effect, Harm
from tests.system.weeks.setups import Variant
from tests.system.weeks.site import say
from tests.system.weeks.steps.harm import begins_empty
from tests.system.weeks.steps.step import DESTINATION, FILES, LINK, only_raft, step
from tests.system.weeks.verdicts import Broken, Violation


@step(Effect.WARNS, hits=NOBODY, lasts=False, weight=1.5)
def join(site, _):
    model = site.model
    if not _may_add(site) or len(site.machines) == len(NAMES) - 1:
        return
    machine = site.add_machine(NAMES[len(site.machines)])
    keeps_quorum = len(model.voters) == 1 or model.margin({*model.voters, machine.name}) >= 0
    if Variant.FLAGS in site.variants and model.is_exact and not keeps_quorum:
        if not membership.try_admit(site, machine):
            raise Violation(Broken.NOT_REFUSED, "a new voter has cost the quorum")
        model.joining.discard(machine.name)
    else:
        _attempt(site, lambda: membership.try_admit(site, machine))
    yield


@step(Effect.WARNS, needs=(*FILES, LINK), lasts=False, members_min=2)
def replace(site, machine):
    model = site.model
    others = (model.voters & model.healthy) - {machine.name}
    if _may_add(site) and len(others) >= model.majority(len(model.voters)):
        _attempt(site, lambda: membership.try_admit(site, machine))
        yield


@only_raft
@step(Effect.WARNS, lasts=False, members_min=2)
def remove(site, machine):
    model, name = site.model, machine.name
    if not _may_change(site) or not (model.voters & model.healthy) - {name}:
        return
    is_healthy, is_certain = name in model.healthy, _is_certain(site)
    through = site.random.choice((None, machine)) if is_healthy else None
    if model.margin(model.voters - {name}) < 0:
        if model.is_exact and model.members == model.voters:
            if not membership.try_remove(site, machine, through):
                raise Violation(Broken.NOT_REFUSED, f"removing {name} has cost the quorum")
            yield
        return

    def try_remove():
        model.leaving.add(name)
        return membership.try_remove(site, machine, through)

    if _attempt(site, try_remove):
        membership.retire(site, machine)
        if is_healthy and is_certain:
            _require_exit(site, machine, 0)
            machine.start()
            _require_exit(site, machine, NEVER_AGAIN)
    yield


@only_raft
@step(Effect.WARNS, needs=FILES, lasts=False, members_min=3, not_with=(Variant.FLAGS,), weight=0.5)
def removed_member_joins(site, machine):
    """It was down when it was removed, so its own files do not say so."""
    model = site.model
    is_calm = _may_change(site) and _is_certain(site) and model.healthy == model.members
    if not is_calm or model.margin(model.voters) < 1:
        return
    machine.stop()
    model.leaving.add(machine.name)
    _attempt(site, lambda: membership.try_remove(site, machine))
    membership.retire(site, machine)
    reasons = wording("join.was_removed"), wording("join.is_first_node")
    membership.require_refused_join(site, membership.other_voter(site), machine, *reasons)
    yield


@step(Effect.NONE, hits=NOBODY, lasts=False, members_min=2)
def move_leader(site, _):
    """To the newest voter, which the others know least."""
    candidates = (site.model.voters & site.model.healthy) - {site.leader}
    if site.model.must_write and candidates:

        def try_move():
            site.observe()
            if max(candidates) not in site.model.voters:
                return ""
            request = pb.MoveLeaderRequest(targetID=site.ids[max(candidates)])
            return site.clients[site.leader].etcd.refusal("Maintenance/MoveLeader", request)

        _attempt(site, try_move)
        yield


@step(Effect.WARNS, "version of {}", needs=FILES, weight=0.7)
def other_version(site, machine):
    """Upgrade and go back, or the reverse."""

    def switch():
        if begins_empty(site, machine) and machine.name in site.model.harmed(Harm.FORGOT):
            return  # it may be waiting, where the previous release would begin a cluster
        machine.stop()
        if machine.name in site.model.harmed(Harm.ROLLBACK):  # that release records no power cut
            site.model.harms[machine.name] = {Harm.OUTDATED, *site.model.harms[machine.name]}
        if machine.program == site.program:
            site.install_previous_release(machine)
        else:
            machine.program = site.program
        machine.start()

    switch()
    yield
    switch()


@step(Effect.WARNS, hits=NOBODY, lasts=False, members_min=2, not_with=(Variant.NO_BACKUPS,))
def tie_breaker(site, _):
    """Turn it on if it is off, and off if it is on."""
    if _may_change(site) and len(site.members) == 2 and (voter := membership.other_voter(site)):
        line = (
            f"kvshim roles --tie-breaker {'none' if 'tie_breaker' in voter.status() else 'backups'}"
        )
        site.model.had_tie_breaker = True
        if site.model.healthy == site.model.members:
            _attempt(site, lambda: voter.run(line).refusal)
        else:
            say("  ", voter.run(line).refusal)
        yield


@only_raft
@step(Effect.WARNS, needs=(*FILES, LINK), lasts=False, members_min=3)
def needless_recover(site, machine):
    model = site.model
    if _may_change(site) and machine.name in model.healthy and model.margin(model.voters) > 0:
        machine.stop()
        judge.require_survivor(site)
        if not machine.run("kvshim recover --from-this-node --yes").refusal:
            raise Violation(Broken.NOT_REFUSED, f"{machine.name} has recovered beside a quorum")
        machine.start()
        yield


@only_raft
@step(
    Effect.WARNS,
    needs=(*FILES, LINK),
    hits=EVERYONE,
    lasts=False,
    members_min=3,
    only_with=(Variant.NO_BACKUPS,),
    weight=0.5,
)
def mistaken_recover(site, machine):
    """One member is recovered by force. The others must not wait, even after a power cut."""
    model = site.model
    if not (_may_change(site) and model.healthy == model.members == model.voters):
        return
    if len(model.voters) < 3:
        return
    others, before = site.named(model.members - {machine.name}), model.conditions
    model.conditions = [*before, Condition("stop", machine.name, Effect.STOPS)]
    site.clients[machine.name].stop()
    machine.stop()
    judge.require_survivor(site)
    line = "kvshim recover --from-this-node --yes --accept-data-loss"
    site.patience.require(
        Broken.REFUSED, membership.CHANGE_SECONDS, lambda: machine.run(line).refusal
    )
    machine.start()

    def objection():
        unaware = [other.name for other in others if "'recovered'" not in str(other.status())]
        return f"{unaware} do not report the recovery of {machine.name}" if unaware else ""

    site.patience.require(Broken.STATUS, judge.STATUS_SECONDS, objection, 1)
    for other in others:
        other.crash()
        other.reboot()
    for other in others:
        other.start()
    judge.check(site)
    machine.stop()
    machine.move_data_aside()
    membership.admit(site, machine)
    model.conditions = before
    yield


@step(
    Effect.WARNS,
    needs=(*FILES, LINK, DESTINATION),
    lasts=False,
    members_min=3,
    not_with=(Variant.NO_BACKUPS,),
)
def needless_restore(site, machine):
    model = site.model
    if _may_change(site) and machine.name in model.healthy and model.margin(model.voters) > 0:
        line = f"kvshim restore {site.destination.source} --data-dir {machine.data} --replace"
        say("  dry run:", machine.run(f"{line} --dry-run").refusal or "done")
        machine.stop()
        judge.require_survivor(site)
        if not machine.run(line).refusal:
            raise Violation(Broken.NOT_REFUSED, f"{machine.name} was restored beside its cluster")
        machine.start()
        yield


@only_raft
@step(Effect.WARNS, needs=(*FILES, LINK, DESTINATION), hits=EVERYONE, lasts=False)
def etcdutl_restore(site, _):
    if _may_change(site) and etcd_restore.is_possible(site):
        etcd_restore.restore_cluster(site)
        yield


@only_raft
@step(Effect.WARNS, needs=(*FILES, LINK, DESTINATION), hits=EVERYONE, lasts=False, weight=0.4)
def moved_directory(site, _):
    """With other voters, the copy is an old image, as in `live_image`."""
    has_one_voter = site.model.voters_wanted(len(site.members)) == len(site.model.voters) == 1
    if has_one_voter and _may_change(site) and etcd_restore.is_possible(site):
        moved_data.move_and_follow_advice(site, membership.other_voter(site))
        yield


@only_raft
@step(Effect.WARNS, needs=(*FILES, LINK, DESTINATION), hits=EVERYONE, lasts=False, weight=0.4)
def mounted_copy(site, _):
    """As when an operator tests the fstab line for a new disk."""
    has_one_voter = site.model.voters_wanted(len(site.members)) == len(site.model.voters) == 1
    if has_one_voter and _may_change(site) and site.model.healthy == site.model.members:
        moved_data.mount_a_copy_and_unmount_it(site, membership.other_voter(site))
        yield


@step(Effect.WARNS, lasts=False, members_min=2, seconds=0)
def trust_status(site, machine):
    """Switch off as many voters as may fail, unless a fault could strike only afterwards."""
    model = site.model
    if machine.name in model.healthy and not model.doubtful and not site.ledger.allows_loss:
        judge.check_prediction(site, machine.status(), set())
        yield


@step(Effect.NONE, hits=NOBODY, lasts=False, seconds=0)
def follow_advice(site, _):
    if site.model.harms and len(site.model.conditions) == 1:
        healing.heal(site)
        yield


def _may_change(site):
    model = site.model
    return model.must_write and not (model.joining or model.leaving or site.ledger.allows_loss)


def _may_add(site):
    """With `auto` no command refuses, so the model could not tell whether the node has joined."""
    return _may_change(site) and (_is_certain(site) or not site.is_auto)


def _is_certain(site):
    """Must a command work? Some need the destination, or the right time."""
    model = site.model
    has_wrong_clock = "wrong-clock" in site.taken
    return not (model.doubtful or model.is_held(DESTINATION) or has_wrong_clock)


def _attempt(site, command):
    """Whether a command has succeeded."""
    if _is_certain(site):
        site.patience.require(Broken.REFUSED, membership.CHANGE_SECONDS, command, 2)
    elif refusal := command():
        say("  refused:", refusal)
        return False
    return True


def _require_exit(site, machine, code):
    text = f"{machine.name} was removed, and keeps running"
    site.patience.require(Broken.EXIT, 30, lambda: "" if machine.last_exit else text)
    if machine.last_exit.code != code:
        raise Violation(Broken.EXIT, f"{machine.name} was removed: {machine.last_exit}")
