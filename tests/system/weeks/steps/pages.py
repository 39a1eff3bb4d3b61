"""Bits and pages that change in the store or the log."""

import itertools
import re
import signal
import struct
from contextlib import ExitStack, suppress
from functools import partial

import apsw
import grpc

from kvshim.store.backend.repairs import recorded_repairs
from tests.support.page_damage import PAGE_BYTES, damaged_pages, overwrite, page_roles
from tests.system.weeks import healing, waits
from tests.system.weeks.client import KEPT, PREFIX, listing_of
from tests.system.weeks.model import EVERYONE, Effect, Harm
from tests.system.weeks.site import say
from tests.system.weeks.steps.harm import (
    at_its_end,
    at_once,
    harming,
    rarely,
)
from tests.system.weeks.steps.step import FILES, only_raft, step
from tests.system.weeks.verdicts import Broken, Limit, Violation

VALUE = re.compile(rb"value-\d{6}-[0-9a-f]{120}")
SMALL_BYTES = 4 << 20
CHECK_STARVED_SECONDS = 4
"""Clients wait only 5 s for the check after a power cut, however little CPU it gets."""


@at_once
def flipped_bit(site, machine):
    if _store(machine):
        with harming(site, machine, Harm.STORE):
            _flip(site, _store(machine))
        yield


@step(Effect.WARNS, needs=FILES, hits=EVERYONE, lasts=False, seconds=4, members_min=2, weight=0.4)
def every_copy_damaged(site, _machine):
    """Each store has a flipped bit in another key, so that none can replace another."""
    model = site.model
    if model.healthy != model.members or model.exceeded:
        return
    with ExitStack() as stopped:
        for machine in site.members:
            stopped.enter_context(harming(site, machine, Harm.STORE))
        flipped = set()
        for path in filter(None, map(_store, site.members)):
            content = path.read_bytes()
            if values := sorted(_kept_values(site, content) - flipped):
                flipped.add(value := site.random.choice(values))
                say("  a bit flips in", site.ledger.key_of(value))
                path.write_bytes(content.replace(value, value[:-1] + bytes([value[-1] ^ 1])))
    if not site.has_outside_copy:
        _read_until_noticed(site)
    yield


@rarely
def dead_page(site, machine):
    """A page of values reads as zeros. Without another copy, only its keys may be lost."""
    is_last_copy = not site.has_outside_copy and len(site.members) == 1
    if not _store(machine) or (
        is_last_copy and (len(site.model.conditions) > 1 or site.model.harms)
    ):
        return
    before = site.clients[machine.name].list(KEPT) if is_last_copy else {}
    with harming(site, machine, Harm.STORE):
        page = _zero_a_page(site, _store(machine))
    if is_last_copy:
        _read_until_noticed(site)
        healing.heal(site)
        after = site.clients[machine.name].list(KEPT)
        for key, _ in before.items() - after.items():
            if key in after or key not in page:
                raise Violation(Broken.LOST, f"{key} is lost, and was not on the dead page")
        say(f"  {len(before.keys() - after.keys())} of {len(before)} keys are lost")
    yield


@at_its_end
def damaged_page(site, machine):
    """Any damage to any page. Each role of a page is as likely as any other, however rare."""
    if not _store(machine):
        return
    old = _store(machine).read_bytes()
    yield
    if (
        not _store(machine)
        or machine.name not in site.ids
        or machine.name in site.model.harmed(*Harm)
    ):
        return
    with harming(site, machine, Harm.STORE):
        path = _store(machine)
        at, role = _choose_page(site, path)
        damages = damaged_pages([old, path.read_bytes()], at, site.random)
        kind, page = site.random.choice(sorted(dict(damages).items()))
        may_turn_auth_off = role == "auth root" and kind == "older version"
        if len(site.members) == 1 and role.startswith(("auth", "leases")) and not may_turn_auth_off:
            kind, page = "zeros", bytes(len(page))  # they have no checksums (docs/limits.md)
        say(f"  page {at // len(page) + 1} ({role}) gets: {kind}")
        overwrite(path, at, page)
        if at == 0:  # docs/limits.md#damage-and-repair
            site.storeless.add(machine.name)
        if kind != "zeros":  # the page may still look right
            _distrust(site, machine)


@only_raft
@rarely
def flipped_log_bit(site, machine):
    if (entries := machine.data / "raft.db-entries").exists():
        with harming(site, machine, Harm.LOG):
            _flip(site, entries)
        yield


@at_its_end
def stale_page(site, machine):
    """The disk loses the writes to one page of the store, silently or at a power cut."""
    if not _store(machine):
        return
    is_power_cut = site.random.random() < 0.5
    machine.stop()
    path = _store(machine)
    old = path.read_bytes()
    machine.start()
    yield
    if not path.exists() or machine.name not in site.ids:
        return
    site.write_anywhere()
    is_power_cut = is_power_cut and _has_checkpointed(site, machine)
    must_notice = is_power_cut and _has_source(site, machine)
    with harming(site, machine, Harm.STORE, signal.SIGKILL if is_power_cut else signal.SIGTERM):
        if is_power_cut:
            say("  the power is cut")
            machine.reboot()
        new, size = bytearray(path.read_bytes()), int.from_bytes(old[16:18])
        pages = [slice(at, at + size) for at in range(0, min(len(old), len(new)), size)]
        if changed := [page for page in pages if old[page] != new[page]]:
            weights = [10 if _has_only_keys(old[page]) else 1 for page in changed]
            (page,) = site.random.choices(changed, weights)
            say(f"  page {page.stop // size} is stale")
            new[page] = old[page]
            path.write_bytes(new)
            _distrust(site, machine)
    if must_notice:
        _require_right_answers(site, machine)


def _has_checkpointed(site, machine):
    """Restart a node, so that its WAL cannot make up for a stale page. False if it is unwell."""
    if machine.name not in site.model.healthy or not site.model.HOLDS_LOG:
        return False
    machine.stop()
    machine.start()
    etcd, text = site.clients[machine.name].etcd, f"{machine.name} does not start"
    with suppress(Violation):  # the other faults may keep it from serving
        site.patience.require(Broken.STATUS, 15, lambda: "" if etcd.answers() else text, 0.1)
        return True
    return False


def _has_source(site, machine):
    """Is the store small, and can it be replaced at once?"""
    model = site.model
    is_small = _store(machine).stat().st_size < SMALL_BYTES
    is_well = model.healthy == model.members and not (model.exceeded or site.ledger.allows_loss)
    has_source = len(model.members) > 1 or waits.can_read_backups(site, machine)
    return is_small and is_well and has_source and machine.program == site.program


def _require_right_answers(site, machine):
    """From the first one on, since an API server fills its cache then."""
    etcd, clock = site.clients[machine.name].etcd, site.patience.workers
    starved, answers = clock.starved_seconds, itertools.count(1)

    def objection():
        try:
            response = etcd.list_prefix(PREFIX, serializable=True)
        except grpc.RpcError as error:
            return f"{machine.name} does not answer after the power cut: {error.details()}"
        keys = site.ledger.outdated(PREFIX, listing_of(response), response.header.revision)
        if keys and clock.starved_seconds - starved < CHECK_STARVED_SECONDS:
            text = f"{machine.name} lacks {len(keys)} writes after a power cut: {keys[:3]}"
            raise Violation(Broken.LOST, text, machine.name)
        return "" if next(answers) >= 10 else "it has given too few answers"

    site.patience.require(Broken.UNHEALED, healing.SELF_REPAIR_SECONDS, objection, 0.05)


def _distrust(site, machine):
    site.exceed(Limit.UNNOTICED_DAMAGE)
    site.distrusted.add(site.ids[machine.name])


def _choose_page(site, path):
    """Its offset and role."""
    try:
        roles = page_roles(path)
    except apsw.Error, struct.error:  # the node has not closed the file
        roles = dict.fromkeys(range(0, path.stat().st_size, PAGE_BYTES), "unknown")
    role = site.random.choice(sorted(set(roles.values())))
    return site.random.choice([at for at in roles if roles[at] == role]), role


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
