"""Tells the model and the ledger that advice has made a new cluster, and judges what that lost."""

from contextlib import closing, suppress

import grpc

from tests.serving.api.users import UserClient, auth, login
from tests.support.grpc_client import prefix_end
from tests.system.damaged_pages.printed_price import PrintedPrice, price_in
from tests.system.weeks import users
from tests.system.weeks.advice.losses import EVERYTHING, NamedLoss
from tests.system.weeks.client import EXPIRING, KEPT, PREFIX, listing_of
from tests.system.weeks.ledger import Listing
from tests.system.weeks.machine import Machine
from tests.system.weeks.site import Site, say
from tests.system.weeks.verdicts import Broken, Limit, Violation

START_SECONDS = 90


def keys_held(site: Site) -> dict[str, set[bytes]]:
    """Of the keys that never change, those that each member and the backups certainly have."""
    witness = site.model.witness
    held = {name: {witness.key} for name in witness.holders} if witness else {}
    for machine in site.awake:
        with suppress(grpc.RpcError):
            response = site.clients[machine.name].etcd.list_prefix(KEPT, serializable=True)
            held[machine.name] = set(listing_of(response))
    return held


class NewCluster:
    """Made once the command has succeeded on `first`, and has printed `output`."""

    def __init__(self, site: Site, first: Machine, loss: NamedLoss, output: str) -> None:
        self.first, self.output, self.is_serving = first, output, False
        self._site, self._loss, self._old_members = site, loss, site.members
        model = site.model
        has_intact_copy = site.has_outside_copy or model.voters - set(model.harms)
        self._may_lose_keys = site.ledger.allows_loss or not has_intact_copy
        for machine in site.members:
            client = site.clients[machine.name]
            client.stop() if self._may_lose_keys else client.stop_writing()
        site.ledger.may_lack_users |= loss.text == EVERYTHING
        # After a rollback, the operator has chosen a history.
        self._witness = None if Limit.ROLLBACK in model.exceeded else model.witness
        model.members, model.witness, site.listed_index = {first.name}, None, 0
        for facts in (model.harms, model.retired, site.distrusted, site.emptied, site.storeless):
            facts.clear()

    @property
    def outside(self) -> list[Machine]:
        """The old members that have not joined yet."""
        return [machine for machine in self._old_members if machine not in self._site.members]

    def judge_start(self) -> None:
        site, client = self._site, self._site.clients[self.first.name]
        price = price_in(self.output)
        gone = site.ledger.gone(self._first_listing(price))
        named = set(filter(price.names, gone))
        say(f"  the new cluster lacks {len(gone)} writes, of which {len(named)} were listed")
        if keys := self._loss.beyond(gone.keys() - named):
            text = f"{len(keys)} keys are lost beyond '{self._loss.text}': {sorted(keys)[:3]}"
            raise Violation(Broken.LOST, text)
        if self._loss.text == EVERYTHING:
            site.ledger.accept_loss(after=0)
        elif self._may_lose_keys:
            site.ledger.accept_loss(keys=named)
        if "lease" in price.others:  # it has said that they now last an hour
            client.etcd.delete(EXPIRING, prefix_end(EXPIRING))
        site.patience.require(
            Broken.NO_WRITES, START_SECONDS, lambda: site.write_error(client.name)
        )
        client.start()
        self.is_serving = True

    def finish(self) -> None:
        if not self.is_serving:
            raise Violation(Broken.ADVICE, f"no step starts {self.first.name}: {self.output}")
        if names := [machine.name for machine in self.outside]:
            raise Violation(Broken.ADVICE, f"no step adds {names} again: {self.output}")
        self._site.model.witness = self._witness

    def _first_listing(self, price: PrintedPrice) -> Listing:
        listing, etcd = {}, self._site.clients[self.first.name].etcd

        def objection() -> str:
            try:
                self._regain_access(price)
                listing.update(listing_of(etcd.list_prefix(PREFIX)))
            except grpc.RpcError as error:
                return (
                    f"{self.first.name} does not serve: {self.first.last_exit or error.details()}"
                )
            return ""

        self._site.patience.require(Broken.ADVICE, START_SECONDS, objection)
        return listing

    def _regain_access(self, price: PrintedPrice) -> None:
        etcd = self._site.clients[self.first.name].etcd
        if self._site.logins and price.others & {"user", "role", "auth"}:
            users.try_enable(etcd)
        elif "if authentication was off before, turn it off" in self.output:
            token = login(etcd, "root", price.root_password)
            with closing(UserClient(self.first.target, ("token", token))) as root:
                auth(root, "Disable")
