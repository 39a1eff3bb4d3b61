"""Files that change or vanish. The harm stays in the model until the cluster has healed."""

import re
import shutil
import signal
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial

import grpc

from kvshim.logs import LogEvent
from kvshim.node.startup.set_aside import copies_in
from kvshim.store.backend.repairs import recorded_repairs
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.store import REVISIONS_SKIPPED
from raft.storage.log_storage import LogStorage
from tests.support.waiting import wait_until
from tests.system.weeks import healing, membership
from tests.system.weeks.client import KEPT
from tests.system.weeks.machine import COPY, EXISTING, NEVER_AGAIN
from tests.system.weeks.model import BACKUPS, EVERYONE, Effect, Harm, Witness
from tests.system.weeks.network import run
from tests.system.weeks.setups import Variant
from tests.system.weeks.site import say
from tests.system.weeks.steps.step import DESTINATION, FILES, step
from tests.system.weeks.verdicts import Broken, Limit, Violation

VALUE = re.compile(rb"value-\d{6}-[0-9a-f]{120}")
at_once = step(Effect.WARNS, needs=FILES, lasts=False, seconds=4)
rarely = step(Effect.WARNS, needs=FILES, lasts=False, seconds=4, weight=0.4)
at_its_end = step(Effect.WARNS, "past of {}", needs=FILES, weight=1.5)


@at_once
def flipped_bit(site, machine):
    if _store(machine):
        with _harming(site, machine, Harm.STORE):
            _flip(site, _store(machine))
        yield


@step(Effect.WARNS, needs=FILES, hits=EVERYONE, lasts=False, seconds=4, members_min=2, weight=0.4)
def every_copy_damaged(site, _machine):
    """Each store has a flipped bit in another key, so that none can replace another."""
    model = site.model
    if model.healthy != model.members or model.exceeded or model.had_previous_release:
        return
    with ExitStack() as stopped:
        for machine in site.members:
            stopped.enter_context(_harming(site, machine, Harm.STORE))
        flipped = set()
        for path in filter(None, map(_store, site.members)):
            content = path.read_bytes()
            if values := sorted(_kept_values(site, content) - flipped):
                flipped.add(value := site.random.choice(values))
                say("  a bit flips in", site.ledger.key_of(value))
                path.write_bytes(content.replace(value, value[:-1] + bytes([value[-1] ^ 1])))
    if not site.has_backups:
        _read_until_noticed(site)
    yield


@rarely
def dead_page(site, machine):
    """A page of values reads as zeros. Without another copy, only its keys may be lost."""
    is_last_copy = not site.has_backups and len(site.members) == 1
    if not _store(machine) or (is_last_copy and len(site.model.conditions) > 1):
        return
    before = site.clients[machine.name].list(KEPT) if is_last_copy else {}
    with _harming(site, machine, Harm.STORE):
        if is_last_copy:
            site.ledger.may_lose(after=0)
        page = _zero_a_page(site, _store(machine))
    if is_last_copy:
        _read_until_noticed(site)
        healing.heal(site)
        after = site.clients[machine.name].list(KEPT)
        printed = (site.logs / "commands.log").read_bytes()
        for key, _ in before.items() - after.items():
            if key in after or key not in page or key not in printed:
                raise Violation(Broken.LOST, f"{key} was not named, or not on the dead page")
        say(f"  {len(before.keys() - after.keys())} of {len(before)} keys are lost")
    yield


@rarely
def flipped_log_bit(site, machine):
    if (entries := machine.data / "raft.db-entries").exists():
        with _harming(site, machine, Harm.LOG):
            _flip(site, entries)
        yield


@at_its_end
def stale_page(site, machine):
    """The disk loses the writes to one page of the store."""
    if not _store(machine):
        return
    machine.stop()
    path = _store(machine)
    old = path.read_bytes()
    machine.start()
    yield
    if not path.exists() or machine.name not in site.ids:
        return
    site.write_anywhere()
    with _harming(site, machine, Harm.STORE):
        new, size = bytearray(path.read_bytes()), int.from_bytes(old[16:18])
        pages = [slice(at, at + size) for at in range(0, min(len(old), len(new)), size)]
        if changed := [page for page in pages if old[page] != new[page]]:
            weights = [10 if _has_only_keys(old[page]) else 1 for page in changed]
            (page,) = site.random.choices(changed, weights)
            say(f"  page {page.stop // size} is stale")
            new[page] = old[page]
            path.write_bytes(new)
            site.exceed(Limit.UNNOTICED_DAMAGE)
            site.distrusted.add(site.ids[machine.name])


@at_once
def lost_store(site, machine):
    with _harming(site, machine, Harm.STORE, signal.SIGKILL):
        _delete(machine, site.random.choice(("kv-*.db*", "kv-*.db-wal")))
    yield


@rarely
def lost_log(site, machine):
    with _harming(site, machine, Harm.FORGOT, signal.SIGKILL):
        _delete(machine, "raft.db*")
    yield


@rarely
def lost_log_wal(site, machine):
    is_open = site.has(machine.name, b"any", serializable=True) is not None
    with _harming(site, machine, Harm.FORGOT if is_open else Harm.LOG, signal.SIGKILL):
        _delete(machine, "raft.db-wal")
    yield


@rarely
def lost_disk(site, machine):
    if len(site.model.healthy) < max(3, len(site.members)):  # who would say that it is not new?
        machine.set_flags(EXISTING)
    with _harming(site, machine, Harm.FORGOT, signal.SIGKILL):
        machine.erase()
    yield


@step(Effect.WARNS, needs=FILES, lasts=False, seconds=4, weight=0.4, members_min=3)
def unused_snapshot(site, machine):
    """The member stops with a deposed leader's snapshot, which is ahead of its log."""
    model = site.model
    is_one_of_three = len(model.voters) >= 3 and machine.name in model.voters
    if not is_one_of_three or model.healthy != model.members or model.had_previous_release:
        return
    machine.stop()
    content = _plant_snapshot(machine.data)
    run("sync", "--file-system", machine.disk.root)
    logged = machine.log.stat().st_size
    machine.start()
    event = LogEvent.SNAPSHOT_SET_ASIDE.encode()
    wait_until(lambda: event in machine.log.read_bytes()[logged:], 60)
    if not any(kept.read_bytes() == content for kept in copies_in(machine.data)):
        raise Violation(Broken.LAST_COPY, f"{machine.name} did not keep its unused snapshot")
    yield


def _plant_snapshot(directory):
    """Switch to a copy of the store, and move the old one ahead of the log. Returns its content."""
    with closing(LogStorage.open(directory / "raft.db")) as log:
        old, new = (directory / f"kv-{log.generation + more}.db" for more in (0, 1))
        for suffix in ("", "-wal"):
            shutil.copy(f"{old}{suffix}", f"{new}{suffix}")
        log.set_generation(log.generation + 1)
        with opened_store(old) as store, store.write() as batch:
            batch.set_applied(log.last_index + 100, log.hard_state.term - 1)
    return old.read_bytes()


@at_its_end
def stopped_image(site, machine):
    if machine.name not in site.model.harms:
        revision = site.revision_of(machine.name)
        machine.stop()
        image = _take_image(machine)
        machine.start()
        yield from _put_back_later(site, machine, image, revision)


@at_its_end
def live_image(site, machine):
    if machine.name not in site.model.harms and machine.running:
        revision = site.revision_of(machine.name)
        time.sleep(0.2)  # a leader may apply an entry before its own log has it
        machine.send_signal(signal.SIGSTOP)
        time.sleep(0.2)
        image = _take_image(machine)
        machine.send_signal(signal.SIGCONT)
        yield from _put_back_later(site, machine, image, revision)


@step(Effect.BREAKS, "past of {}", needs=FILES, lasts=False, weight=0.5, members_min=2)
def copy_boots_first(site, machine):
    """The real machine is refused. A sole voter then returns by itself; any other is replaced."""
    model, name = site.model, machine.name
    others = model.members - {name}
    is_plain = not (site.by_flags or model.had_previous_release or model.is_pair or model.harms)
    is_sole_voter = model.voters == {name}
    can_return = is_sole_voter or model.margin(model.voters) >= 0
    if not (is_plain and can_return and others <= model.healthy) or (site.memory / COPY).exists():
        return
    copy, other = site.new_machine(COPY), site.named(others)[0]
    copy.flags, own_flags = machine.flags, copy.flags
    copy.set_flags(*own_flags, f"--name={name}")
    machine.stop()
    shutil.move(_take_image(machine), copy.data)
    machine.start()
    for member in (name, *sorted(others)):
        site.patience.require(Broken.NO_WRITES, 60, partial(site.write_error, member))
    machine.crash()
    copy.start()

    def is_unnoticed():
        sign = "refuses-leader" if is_sole_voter else f"//{copy.link.peer_host}:"
        return "" if sign in str(other.status()) else f"{other.name} has not met the copy"

    def is_not_refused():
        ended = machine.last_exit
        return "" if ended and ended.code == NEVER_AGAIN else f"{name} runs beside its copy"

    site.patience.require(Broken.STATUS, 60, is_unnoticed, 1)
    machine.start()
    site.patience.require(Broken.NOT_REFUSED, 60, is_not_refused, 1)
    copy.crash()
    if is_sole_voter:
        machine.start()
    else:
        membership.admit(site, machine)
    site.patience.require(Broken.NO_WRITES, 60, partial(site.write_error, name))
    for member in site.members:
        if "backup dismiss" in str(member.status()):  # the copy has sent its history too
            member.run("kvshim backup dismiss")
    yield


@step(
    Effect.WARNS,
    needs=FILES,
    hits=EVERYONE,
    lasts=False,
    seconds=4,
    members_min=3,
    weight=0.3,
    not_with=(Variant.NO_BACKUPS,),
)
def all_images(site, _machine):
    """All machines go back together, so only the backups can show it."""
    model, machines = site.model, site.named(site.model.members)
    if model.healthy != model.members or model.exceeded or model.is_held(DESTINATION):
        return
    revision = min(site.revision_of(name) for name in model.voters)
    for machine in machines:
        machine.stop(signal.SIGKILL)
    images = [_take_image(machine, "image-of-all") for machine in machines]
    for machine in machines:
        machine.start()
    wait_until(site.write_anywhere, 60)
    for _ in range(10):  # after a start, it takes a while until a member sends backups
        model.witness = _write_witness(site)
        if is_backed_up := model.witness and BACKUPS in model.witness.holders:
            break
    highest = site.ledger.revision
    site.exceed(Limit.ROLLBACK)
    site.ledger.may_lose(after=revision)
    with ExitStack() as stopped:
        for machine, image in zip(machines, images, strict=True):
            stopped.enter_context(_harming(site, machine, Harm.ROLLBACK, signal.SIGKILL, revision))
            machine.erase()
            shutil.move(image, machine.data)

    def objection():
        is_raised = site.ledger.revision > highest + REVISIONS_SKIPPED
        return "" if is_raised else f"the revisions up to {highest} are used again"

    if is_backed_up and highest < REVISIONS_SKIPPED:
        site.patience.require(Broken.FORKED, 90, objection)
    yield


def _take_image(machine, name="image"):
    transient = shutil.ignore_patterns("admin.sock", "backup-copy.*")
    return shutil.copytree(machine.data, machine.home / name, ignore=transient)


def _put_back_later(site, machine, image, revision):
    member_id = site.ids.get(machine.name)
    yield
    if site.ids.get(machine.name) == member_id and machine.name not in site.model.joining:
        with _harming(site, machine, Harm.ROLLBACK, signal.SIGKILL, revision):
            site.model.harms[machine.name] = {Harm.ROLLBACK}
            machine.erase()
            shutil.copytree(image, machine.data)
        time.sleep(6)
    shutil.rmtree(image)


@contextmanager
def _harming(site, machine, harm, how=signal.SIGTERM, image=0):
    """Stop the node for the block, and tell the model. A rollback keeps the revision `image`."""
    model = site.model
    if limit := model.limit_of(machine.name, harm):
        if not site.ledger.allows_loss:
            model.witness = _write_witness(site)
        site.exceed(limit)
    if model.witness:
        model.witness.holders.discard(machine.name)
    machine.stop(how)
    model.harms = model.harms | {machine.name: {harm, *model.harms.get(machine.name, ())}}
    if harm is Harm.ROLLBACK:
        model.images[machine.name] = image
    if limit or site.ledger.allows_loss:
        site.ledger.may_lose(after=model.revision_kept(harm))
    yield
    run("sync", "--file-system", machine.disk.root)  # or a power cut would change the harm
    machine.start()


def _write_witness(site):
    revision = site.ledger.revision
    if not (key := site.write_anywhere()):
        return None
    written_ms = time.time() * 1000
    intact = [machine.name for machine in site.awake if machine.name not in site.model.harms]
    holders = {name for name in intact if site.has(name, key, serializable=False)}
    if site.has_backups and "wrong-clock" not in site.taken:
        time.sleep(3)
        status = site.awake[0].status() if site.awake else {}
        if status.get("healthy") and any(r["sent_ms"] > written_ms for r in status["backups"]):
            holders.add(BACKUPS)
    return Witness(key, holders, revision)


def _has_only_keys(page):
    """The loss of such a page is the hardest to notice: no checksum fails, and no write differs."""
    return KEPT in page and not VALUE.search(page)


def _store(machine):
    return max(machine.data.glob("kv-[0-9]*.db"), key=lambda p: int(p.stem[3:]), default=None)


def _read_until_noticed(site):
    """Status says OK until a read or a scrub meets the damage, and the operator would leave."""

    def objection(machine):
        with suppress(grpc.RpcError):
            site.clients[machine.name].etcd.list_prefix(KEPT, serializable=True)
        return "" if recorded_or_shown(machine) else f"{machine.name} has not noticed its damage"

    def recorded_or_shown(machine):
        return recorded_repairs(machine.data) or "store-damaged" in str(machine.status())

    for machine in site.members:
        site.patience.require(Broken.STATUS, 60, partial(objection, machine))


def _kept_values(site, content):
    return {value for value in VALUE.findall(content) if site.ledger.key_of(value).startswith(KEPT)}


def _zero_a_page(site, path):
    """Returns what the page held."""
    content = path.read_bytes()
    size = int.from_bytes(content[16:18])
    pages = [content[at : at + size] for at in range(0, len(content), size)]
    if not (numbers := [number for number, page in enumerate(pages) if _kept_values(site, page)]):
        return b""
    number = site.random.choice(numbers)
    say(f"  page {number + 1} is dead")
    path.write_bytes(b"".join((*pages[:number], bytes(size), *pages[number + 1 :])))
    return pages[number]


def _flip(site, path):
    content = bytearray(path.read_bytes())
    if matches := list(VALUE.finditer(bytes(content))):
        weights = [10 if site.ledger.key_of(m[0]).startswith(KEPT) else 1 for m in matches]
        (match,) = site.random.choices(matches, weights)
        say("  a bit flips in", site.ledger.key_of(match[0]))
        content[match.end() - 1] ^= 1
        path.write_bytes(content)


def _delete(machine, pattern):
    say("  deleting", pattern)
    for path in machine.data.glob(pattern):
        path.unlink()
