"""An API server and its informers see the truth after a node without backups has lost a page."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from conformance.kubernetes.apiserver import ApiServer
from conformance.kubernetes.client import ApiError
from conformance.kubernetes.informer import Informer
from conformance.kubernetes.objects import config_map, config_maps
from tests.support.datastore import Datastore, Kind
from tests.support.page_damage import PAGE_BYTES, page_roles
from tests.support.waiting import wait_until
from tests.system.damaged_pages.original import overwrite, store_file
from tests.system.damaged_pages.printed_price import price_in
from tests.system.damaged_pages.way_back import follow_status, heals_alone

MAPS = config_maps("default")
PREFIX = "/registry/configmaps/default/"
SECONDS_MAX = 120


def restart_without_page(store: Datastore, role: str, text: bytes = b"") -> None:
    store.stop()
    path = store_file(store)
    image, pages = path.read_bytes(), page_roles(path)
    at = next(at for at in pages if pages[at] == role and text in image[at : at + PAGE_BYTES])
    overwrite(path, at, bytes(PAGE_BYTES))
    store.spawn(store.command())


def create(apiserver: ApiServer, name: str) -> int:
    with apiserver.client() as api:
        made = api.create(MAPS, config_map(name, {"text": f"<{name}>"}))
    return int(made["metadata"]["resourceVersion"])


def wait_for_truth(informer: Informer, versions: dict[str, int], relists: int) -> None:
    """In the watch cache, in a consistent list, and in an informer that has listed again."""

    def listed(**options: int) -> dict[str, int]:
        with informer.apiserver.client() as api:
            items = api.get(MAPS, **options)["items"]
        assert all(each["data"]["text"] == f"<{each['metadata']['name']}>" for each in items)
        return {
            each["metadata"]["name"]: int(each["metadata"]["resourceVersion"]) for each in items
        }

    wait_until(
        lambda: (
            informer.relists >= relists
            and listed(resourceVersion=0) == listed() == informer.cache == versions
        ),
        SECONDS_MAX,
        lambda: f"{informer.cache} {informer.endings}",
        ignoring=(ApiError,),
        every=0.5,
    )


@pytest.mark.nightly(part="conformance")
@pytest.mark.timeout(600)
def test_caches_follow_a_repair_and_a_recovery_without_a_restart(tmp_path: Path) -> None:
    store = Datastore(Kind.KVSHIM, tmp_path / "datastore", ["--scrub-interval=1s"])
    apiserver = ApiServer(store, tmp_path, ["--etcd-compaction-interval=5m"])
    with store, ExitStack() as stack:
        stack.callback(apiserver.kill)
        apiserver.start(300)
        informer = stack.enter_context(Informer(apiserver, MAPS))
        versions = {f"map-{n}": create(apiserver, f"map-{n}") for n in range(40)}
        wait_for_truth(informer, versions, relists=0)

        # A page without values: the node heals alone
        restart_without_page(store, "history root")
        assert heals_alone(store)
        wait_for_truth(informer, versions, relists=0)
        versions["healed"] = create(apiserver, "healed")
        wait_for_truth(informer, versions, relists=0)

        # A page with objects: those that the command names leave every cache
        restart_without_page(store, "history leaf", b"<map-20>")
        assert not heals_alone(store)
        price = price_in(follow_status(store))
        lost = {name for name in versions if (PREFIX + name).encode() in price.lost}
        assert "map-20" in lost
        assert len(lost) < 15
        versions = {name: versions[name] for name in versions.keys() - lost}
        wait_for_truth(informer, versions, relists=1)
        versions["map-20"] = create(apiserver, "map-20")
        wait_for_truth(informer, versions, relists=1)
        apiserver.wait_ready(SECONDS_MAX)
        assert informer.disorder == []
