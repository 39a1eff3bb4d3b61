"""What may happen to a cluster. A step that is not possible now does nothing."""

from dataclasses import replace

from kvshim.backup.layout.names import PIN
from kvshim.backup.restore.restore_plan import RestorePoint, plan_restore
from kvshim.backup.restore.restore_target import TimeSeenTwice
from kvshim.backup.work.pruning import Pruner
from kvshim.base.errors import KvshimError
from kvshim.config.model import RetentionFlags
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.store import Store
from tests.system.backup_months.bucket import Outage
from tests.system.backup_months.checks import check_expired, listing
from tests.system.backup_months.model import FOR_EVER, require
from tests.system.backup_months.virtual_time import DAY_MS, HOUR_MS, SECOND_MS, true_ms

MEMBERS_MAX = 4
YEAR_MS = 365 * DAY_MS
JUMPS_MS = (3 * SECOND_MS, 40 * SECOND_MS, 2 * HOUR_MS, 40 * DAY_MS, 3 * YEAR_MS)


class Steps:
    """Each public coroutine is a step."""

    def __init__(self, world):
        self.world, self.chance, self.say = world, world.chance, world.trace

    @property
    def real(self):
        return self.world.running[0]

    async def begin(self):
        world, chance = self.world, self.chance
        secret = world.new_secret() if chance.random() < 0.3 else None
        cluster = world.found(0xC1, flags=self._flags(), secret=secret)
        for _ in range(chance.choice((0, 2, 2))):
            cluster.join(self._flags(), secret, 0)
        await self.writes()

    # -- time

    async def writes(self):
        await self.world.live(self.chance.randint(2, 8), writes=0.7)

    async def hours(self):
        await self._quiet(self.chance.randint(HOUR_MS, 20 * HOUR_MS))

    async def days(self):
        await self._quiet(self.chance.randint(DAY_MS, 12 * DAY_MS))

    # -- members

    async def join(self):
        cluster = self._cluster()
        if cluster.leader is not None and len(cluster.members) < MEMBERS_MAX:
            secret, flags = cluster.leader.secret, self._flags()
            if self.chance.random() < 0.2:
                secret = self.chance.choice((None, self.world.new_secret()))
            member = cluster.join(flags, secret, cluster.leader.clock.offset_ms)
            self.say(f"{member} joins with {flags}")
            self._after_change(cluster)
            await self.writes()

    async def remove(self):
        cluster = self._cluster()
        if cluster.leader is not None and len(cluster.connected) > 1:
            member = self._member(cluster)
            self.say(f"{member} is removed")
            await cluster.remove(member)
            self._after_change(cluster)
            await self.writes()

    async def kill(self):
        await self._take_out("is killed", lambda member: member.kill())

    async def stop(self):
        await self._take_out("stops", lambda member: member.stop())

    async def partition(self):
        async def cut_off(member):
            member.is_cut_off = True

        await self._take_out("is cut off", cut_off)

    async def come_back(self):
        for cluster in self.world.running:
            if len(cluster.connected) < len(cluster.members):
                for member in cluster.members:
                    member.is_cut_off = False
                    if member.task is None:
                        member.start()
                self._after_change(cluster)
        await self.writes()

    async def power_cut(self):
        cluster = self._cluster()
        await self.writes()
        for member in cluster.connected:  # one that is cut off is elsewhere, and keeps running
            await member.kill()
        self._after_change(cluster)
        await self.world.skip(self.chance.choice((0, HOUR_MS, 20 * DAY_MS)))
        await self.come_back()

    async def truncate_logs(self):
        cluster = self._cluster()
        await self.writes()
        cluster.truncate_logs()
        cluster.life.excuse_gap()

    async def clock_jump(self):
        cluster, chance = self._cluster(), self.chance
        members = chance.choice((cluster.members, [self._member(cluster)]))
        offset_ms = chance.choice(JUMPS_MS) * chance.choice((-1, 1))
        if any(member.clock.offset_ms for member in cluster.members) and chance.random() < 0.6:
            members, offset_ms = cluster.members, 0
        self.say(f"the clocks of {members} are {offset_ms / 1000} s ahead")
        await self.writes()
        for member in members:
            member.set_clock(offset_ms)
        cluster.life.elections.append(true_ms())
        cluster.life.excuse_gap()
        await self.writes()

    async def key_change(self):
        cluster, secret = self._cluster(), self.world.new_secret()
        for member in cluster.members:
            is_new_flag = member.secret is None and member.task is not None
            member.set_key(secret)
            if is_new_flag:
                await member.stop()
                member.start()
                cluster.notice_changes()
        cluster.life.excuse_gap()
        await self.world.live(62, writes=0.1)  # the key file is read once a minute

    # -- the destination

    async def slow_destination(self):
        """From now on, a full backup takes several seconds."""
        self.world.bucket.latency_seconds = 0.3

    async def outage(self):
        """It lasts through the following steps."""
        self.world.bucket.begin(self.chance.choice(list(Outage)))
        self.say(f"the destination is {self.world.bucket.outage.value}")
        await self.writes()

    async def end_outage(self):
        self.world.bucket.outage = None

    async def full_for_long(self):
        """Retention must make room although nothing can be sent."""
        world, life = self.world, self.real.life
        if life.is_steady and world.bucket.outage is None and self.real.is_uniform:
            await world.live(3)
            began_ms = true_ms()
            world.bucket.begin(Outage.FULL)
            await self._outlast_retention()
            await world.live(20)
            check_expired(world, life, before_ms=began_ms)
            world.bucket.outage = None

    # -- commands

    async def backup_now(self, pin=""):
        cluster = self._cluster()
        life, member = cluster.life, self.chance.choice(cluster.members)
        if member.task is None:
            return
        must_work = life.is_steady and member.has_leader and cluster.is_uniform
        if not cluster.is_uniform:
            life.excuse_gap()
        self.say(f"backup now on {member} {pin}")
        began_ms, call = true_ms(), member.call(member.sender.back_up_now(pin))
        while not call.done():
            await self.world.live(1, writes=0.3)
        try:
            failure = call.result().reason
        except KvshimError as error:
            failure = str(error)
        if failure:
            self.say(failure)
            require(not must_work or self.world.bucket.outage, "backup now", failure)
        elif pin:
            life.pins[pin] = life.contents_between(began_ms, FOR_EVER)

    async def pin(self):
        await self.backup_now(f"pin-{true_ms()}")

    async def unpin(self):
        life, bucket = self._cluster().life, self.world.bucket
        if life.pins:
            pin, _ = life.pins.popitem()
            await bucket.delete([name for name in bucket.data if name.endswith(PIN + pin)])

    async def prune(self):
        member = self.chance.choice(self._cluster().members)
        if member.task is not None:
            try:
                await member.call(member.sender.prune(dry_run=False))
            except KvshimError as error:
                self.say(f"prune on {member}: {error}")

    async def prune_cluster(self):
        """`backup prune --cluster` for the oldest cluster that has ended."""
        world = self.world
        running = [cluster.life for cluster in world.running]
        ended = [each for each in await listing(world) if each.life not in running]
        if ended and self.real.life.is_steady:
            oldest = min(ended, key=lambda each: world.lives.index(each.life))
            self.say(f"the backups of {oldest.life} are removed")
            await Pruner(world.bucket).remove(oldest.history)
            left = world.bucket.files_of(oldest.life)
            require(all(name.endswith("restored-from") for name in left), "grows", left)
            world.lives.remove(oldest.life)

    # -- other clusters

    async def rehearsal(self, source=None):
        if (trial := await self._restore(source, rehearsal=True)) is not None:
            await self.writes()
            await self.world.lose(trial)

    async def trial(self):
        """A restore without --rehearse, while the real cluster is idle."""
        if len(self.world.running) == 1 and await self._restore() is not None:
            await self.world.live(8)

    async def second_cluster(self):
        if len(self.world.running) == 1:
            self.world.found(0xC2, flags=self._flags())
            await self.writes()

    async def second_site(self):
        if len(self.world.running) == 1:
            self.world.found(self.real.id, flags=self._flags())
            await self.writes()

    async def end_other(self):
        if len(self.world.running) > 1:
            await self.world.lose(self.world.running[1])

    # -- disasters

    async def restore(self):
        if any(each.life is self.real.life for each in await listing(self.world)):
            old = self.real
            await self._lose_real()
            if self.chance.random() < 0.5:
                await self.rehearsal(old)
            await self._take_over(await self._restore(old))

    async def recover(self):
        cluster = self.real
        if cluster.leader is not None:
            await self._perhaps_writes()
            await self._take_over(await self.world.recover(cluster, cluster.connected[0]))

    async def lost_disk(self):
        cluster_id = self.real.id
        await self._lose_real()
        await self._take_over(self.world.found(cluster_id, flags=self._flags()))

    async def put_back(self):
        """A sole member returns to an older copy of its directory."""
        world, cluster = self.world, self.real
        old, member = cluster.life, cluster.members[0]
        if len(cluster.members) > 1 or not old.is_steady or world.bucket.outage:
            return
        path, saved = world.new_directory() / "kv.db", old.content
        cluster.store.copy(path, lambda _: None)
        revisions = set(old.family.revisions)
        await world.live(4, writes=1)
        await world.settle()
        await world.lose(cluster)
        old.family.revisions = revisions  # no command of kvshim's went back
        life = world.new_life(old.family, saved)
        life.keep_ms, life.daily_ms, life.replaces = old.keep_ms, old.daily_ms, old.replaces
        kept = {"flags": member.flags, "secret": member.secret, "offset_ms": member.clock.offset_ms}
        await self._take_over(world.begin(life, Store(Backend.open(path)), **kept))

    async def calm_end(self):
        """Everything is repaired, and then everything expires."""
        world = self.world
        await self.end_outage()
        await self.end_other()
        await self.come_back()
        await world.settle()
        life = self.real.life
        for _ in range(2):
            began_ms = true_ms()
            await self.writes()
            await self._outlast_retention()
            await world.settle()
        await world.live(20)
        check_expired(world, life, before_ms=began_ms)

    # -- inside

    def _cluster(self):
        return self.chance.choice((self.real, self.real, self.world.running[-1]))

    def _member(self, cluster):
        """Mostly the sender."""
        return self.chance.choice(3 * cluster.senders + (cluster.connected or cluster.members))

    def _flags(self):
        choice = self.chance.choice
        keep, daily = choice((None, None, 2, 20)), choice((None, None, 10, 60))
        return RetentionFlags(keep and keep * DAY_MS, daily and daily * DAY_MS)

    def _after_change(self, cluster):
        """With a majority of equal members, a change of sender costs no moment."""
        cluster.notice_changes()
        is_hampered = self.world.bucket.outage not in (None, Outage.NO_DELETES)
        if is_hampered or not (cluster.has_majority and cluster.is_uniform):
            cluster.life.excuse_gap()

    async def _take_out(self, what, how):
        cluster = self._cluster()
        await self._perhaps_writes()
        if cluster.connected:
            member = self._member(cluster)
            self.say(f"{member} {what}")
            await how(member)
            self._after_change(cluster)
            await self.writes()

    async def _quiet(self, skipped_ms):
        await self.world.skip(skipped_ms)
        await self.writes()

    async def _outlast_retention(self):
        """After a restore, the model knows only a lower bound of the retention."""
        kept = self.real.members[0].retention()
        await self._quiet(max(kept.keep_ms, kept.keep_daily_ms) + DAY_MS)

    async def _perhaps_writes(self):
        if self.chance.random() < 0.5:
            await self.writes()

    async def _lose_real(self):
        await self._perhaps_writes()
        await self.world.lose(self.real)
        await self.world.skip(self.chance.choice((60 * SECOND_MS, DAY_MS)))

    async def _take_over(self, cluster):
        self.say(f"{cluster.life} is the real cluster")
        self.world.running.remove(cluster)
        self.world.running.insert(0, cluster)
        await self.writes()

    async def _restore(self, source=None, *, rehearsal=False):
        """Of the real cluster's newest state, or of a moment that is offered."""
        world, source = self.world, source or self.real
        for listed in await listing(world):
            if listed.life is source.life:
                moment = self.chance.choice((None, self.chance.choice(listed.periods)[1]))
                wanted = RestorePoint(moment, cluster=listed.history.label, allow_missing=True)
                try:
                    plan = await plan_restore(world.bucket, wanted, world.keys)
                except TimeSeenTwice as error:
                    wanted = replace(wanted, occurrence=len(error.targets))
                    plan = await plan_restore(world.bucket, wanted, world.keys)
                member = source.members[0]
                kept = {"secret": member.secret, "offset_ms": member.clock.offset_ms}
                cluster = await world.restore(plan, listed.life, rehearsal=rehearsal, **kept)
                self.say(f"{cluster.life} is restored from {listed.life}")
                return cluster
        return None
