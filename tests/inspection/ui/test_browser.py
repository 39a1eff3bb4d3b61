"""The page in Chromium: `make test-all PART=users`."""

import asyncio
import re
import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from datetime import UTC, datetime
from urllib.parse import quote, urlencode

import grpc
import pytest
import yaml

from kvshim.backup.destination.folder import Folder
from kvshim.cli.time_option import parse_time
from tests.inspection.support import deployment, write_store
from tests.inspection.ui.browser import IN_BROWSER, ROWS, new_page, settle, sign_in
from tests.inspection.ui.incidents import config, removed_namespace
from tests.inspection.ui.support import (
    MARKUP,
    ODD_VALUES,
    PASSWORDS,
    SECRET,
    WEB,
    namespace,
    running_ui,
)
from tests.inspection.watched_cluster import WatchedSource
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until

pytestmark = IN_BROWSER


def test_a_link_signs_in_one_browser_for_all_its_tabs(browser, page, demo, expect):
    link = f"{demo.url}#{demo.token}"
    page.goto(link)
    expect(page.locator("#health h1")).to_have_text("Healthy")
    assert page.url == demo.url
    assert page.context.cookies() == []

    tab = page.context.new_page()
    tab.goto(link)
    expect(tab.locator("#health h1")).to_have_text("Healthy")

    other = new_page(browser)
    other.goto(link)
    expect(other.locator("#locked")).to_contain_text("kvshim ui")
    other.goto(f"{demo.url}#{demo.token}")
    expect(other.locator("#health h1")).to_have_text("Healthy")
    other.context.close()


def test_a_page_on_another_port_has_no_session(page, demo, ui, expect):
    sign_in(page, demo)
    page.goto(ui.url)
    expect(page.locator("#locked")).to_be_visible()
    assert page.evaluate("[localStorage.length, document.cookie]") == [0, ""]


def test_each_view_has_a_url_that_survives_back_and_reload(page, demo, expect):
    sign_in(page, demo)
    page.click("#usage a:has-text('configmaps')")
    page.click(f"{ROWS}:has-text('DB_HOST')")
    expect(page.locator(".line.added mark")).to_have_text("staging")
    page.click("#object a:text('YAML')")

    page.reload()
    expect(page.locator("#object .code")).to_contain_text("kind: ConfigMap")
    expect(page.locator(f"{ROWS}[aria-current]")).to_contain_text("web-settings")
    page.go_back()
    expect(page.locator(".line.removed")).to_contain_text("db.shop.svc")
    page.go_back()
    expect(page.locator("#panel")).to_be_hidden()
    expect(page.locator("#filters")).to_contain_text("configmaps")
    page.go_back()
    expect(page.locator("#filters")).to_be_hidden()
    expect(page.locator("#usage")).to_contain_text("secrets")


def test_the_keyboard_finds_a_deleted_namespace_and_copies_its_undo(page, demo, expect):
    sign_in(page, demo)
    page.keyboard.press("/")
    page.keyboard.type("ns/staging\n")
    expect(page.locator(ROWS)).to_have_count(2)
    page.keyboard.press("d")
    expect(page.locator(ROWS)).to_have_count(1)
    page.keyboard.press("j")
    expect(page.locator("#object h2")).to_have_text("staging")
    expect(page.locator("#copy-undo")).to_be_visible()

    page.keyboard.press("c")

    expect(page.locator("#copy-undo")).to_have_text("Copied")
    copied = page.evaluate("navigator.clipboard.readText()")
    assert re.match(r"kvshim undo namespaces/staging -o undo-\d+\.yaml --data-dir ", copied)
    page.keyboard.press("Escape")
    expect(page.locator("#panel")).to_be_hidden()
    expect(page.locator(ROWS)).to_be_focused()


def test_the_slider_shows_the_changes_and_contents_of_an_earlier_moment(page, demo, expect):
    sign_in(page, demo, "?namespace=staging&span=all")
    expect(page.locator("#usage-total")).to_contain_text(re.compile("^0 keys"))
    expect(page.locator(ROWS).first).to_contain_text("deleted")

    slider = page.locator("#slider")
    middle = slider.bounding_box()["width"] * 59.5 / 120  # an hour ago
    slider.click(position={"x": middle, "y": 30})
    page.keyboard.press("ArrowLeft")
    expect(page.locator(ROWS).last).to_contain_text("web:1.4.2")
    expect(page.locator(f"{ROWS}:has-text('namespaces/')")).to_have_count(0)
    expect(page.locator("#changes .end")).to_contain_text(
        re.compile("matching changes from .* to ")
    )
    page.click("[data-id=sizes]")
    expect(page.locator("#usage-total")).to_contain_text(re.compile("^[1-9]"))

    page.reload()
    expect(slider).to_have_value("59")
    page.keyboard.press("n")
    expect(slider).to_have_value("120")


def test_changes_come_first_and_status_updates_on_request(page, demo, expect):
    sign_in(page, demo)
    expect(page.locator(ROWS).nth(9)).to_be_in_viewport()
    expect(page.locator("#changes")).not_to_contain_text("status.")
    bars = page.locator("#timeline .column:not([style*='--part: 0;'])")
    without_status = bars.count()
    page.keyboard.press("s")
    expect(page.locator("#changes")).to_contain_text("status.")
    expect(bars.nth(without_status)).to_be_attached()


def test_a_deleted_namespace_unfolds_to_names_that_are_not_cut(page, tmp_path, expect):
    names = [f"grafana-dashboard-k8s-resources-{n}-workloads-by-namespace" for n in range(200)]
    with running_ui(tmp_path, "--data-dir", write_store(tmp_path, removed_namespace(names))) as ui:
        sign_in(page, ui, "?deleted=1&by=key")
        expect(page.locator(ROWS)).to_have_text([re.compile("namespaces/shop.*200")])
        page.click(ROWS)
        expect(page.locator(ROWS)).to_have_count(201)
        for width in (360, 1440):
            page.set_viewport_size({"width": width, "height": 900})
            assert overflow(page) == []
        page.click(ROWS)
        expect(page.locator(ROWS)).to_have_count(1)


def test_the_diff_has_the_room_and_folds_kubectls_copy(page, tmp_path, expect):
    def applied(level):
        copy = f'{{"apiVersion":"v1","data":{{"level":"{level}"}}}}\n'
        annotations = {"kubectl.kubernetes.io/last-applied-configuration": copy}
        return config("a", data={"level": level}, metadata={"annotations": annotations})

    data_dir = write_store(tmp_path, [applied("info"), applied("debug")])
    with running_ui(tmp_path, "--data-dir", data_dir) as ui:
        sign_in(page, ui)
        page.click(ROWS)
        expect(page.locator(".line.added:visible")).to_have_text(["level: debug"])
        assert page.locator(".code").bounding_box()["width"] > page.viewport_size["width"] / 2
        page.click(".fold summary")
        expect(page.locator(".line.added:visible")).to_have_count(2)
        expect(page.locator("#undo")).to_contain_text("namespaces/shop")  # which never existed
        expect(page.locator("#copy-undo")).to_have_count(0)


@pytest.mark.parametrize("zone", ["UTC", "Asia/Kolkata", "America/New_York"])
def test_a_time_has_its_zone_and_includes_its_change_when_pasted(browser, demo, zone):
    page, now = new_page(browser, timezone_id=zone), datetime(2026, 7, 1, 12, tzinfo=UTC)
    page.clock.set_fixed_time(now)
    sign_in(page, demo)
    assert re.search(r"(UTC|[+-]\d\d:\d\d)$", page.text_content(f"{ROWS} .when"))
    for days in (0, 1, 150, 400):
        seconds = now.timestamp() - days * 86_400 - 60
        shown = page.evaluate(f"import('/format.js').then(it => it.time({seconds * 1000 - 600}))")
        assert parse_time(shown, now).timestamp() == seconds, shown
    page.context.close()


def test_themes_follow_the_system_until_one_is_chosen(page, demo, expect):
    light, dark = "rgb(244, 245, 248)", "rgb(14, 17, 23)"
    sign_in(page, demo)
    expect(page.locator("body")).to_have_css("background-color", light)
    page.emulate_media(color_scheme="dark")
    expect(page.locator("body")).to_have_css("background-color", dark)
    page.keyboard.press("t")
    page.reload()
    expect(page.locator("body")).to_have_css("background-color", light)


def overflow(page):
    """The parts that are wider than their space."""
    parts = "html, .top, main > .card, #panel:not([hidden]), .name"
    wide = "all => all.filter(it => it.scrollWidth > it.clientWidth).map(it => it.className)"
    return page.eval_on_selector_all(parts, wide)


def test_odd_keys_and_values_stay_text_and_fit_a_narrow_window(page, ui, expect):
    page.set_viewport_size({"width": 360, "height": 700})
    sign_in(page, ui, "?by=key&rows=all")
    expect(page.locator("#changes")).to_contain_text(MARKUP)
    expect(page.locator("#usage")).to_contain_text(MARKUP)
    assert overflow(page) == []

    shown = ""
    for number, _ in enumerate(ODD_VALUES):
        row = page.locator("#changes a.change").nth(number)
        revision = row.get_attribute("data-id").split()[0]
        row.click()
        expect(page.locator("#object .facts")).to_contain_text(f"revision {revision}")
        shown += page.inner_text("#object .code, #object .empty")
        assert overflow(page) == []
        assert page.locator("#page img, #page script").count() == 0
        page.click(".close")
    assert MARKUP in shown

    page.goto(f"{ui.url}?{urlencode({'q': MARKUP, 'namespace': MARKUP, 'at': MARKUP})}")
    expect(page.locator("#changes [role=alert]")).to_be_visible()
    assert page.locator("#page img, #page script").count() == 0
    tab = page.context.new_page()
    tab.goto(ui.url)
    with pytest.raises(Exception, match="TrustedHTML"):
        tab.evaluate("document.body.innerHTML = '<b>'")


def test_a_stopped_store_without_times_is_named_and_hides_secrets(page, ui, shop, expect):
    sign_in(page, ui, f"?key={quote(SECRET)}&change=6")
    expect(page.locator("#health")).to_contain_text(str(shop))
    expect(page.locator(".ticks")).to_contain_text("revision 1")
    page.keyboard.type("[[[]")
    newest = ui.get("reach")["newest"]["revision"]
    expect(page.locator(f"{ROWS} .when").first).to_have_text(f"rev {newest - 2}")
    expect(page.locator("#object .line.added").first).to_contain_text("(hidden")
    assert [each for each in PASSWORDS if each in page.content()] == []


def test_keys_move_the_slider_while_its_bars_are_loading(page, ui, expect):
    sign_in(page, ui)
    page.route("**/api/activity*", lambda _route: None)
    page.keyboard.press("[")  # a revision widens the period to all of history
    page.wait_for_selector("#timeline[aria-busy]")
    page.keyboard.type("[[")
    newest = ui.get("reach")["newest"]["revision"]
    assert page.url.endswith(f"revision={newest - 3}")


def test_a_gap_in_the_backups_is_drawn_and_said(page, tmp_path, expect):
    async def back_up():
        with closing(WatchedSource(tmp_path / "source", await Folder.open(place))) as source:
            source.write(9)
            await source.send()
            for _ in range(2):
                await source.copy()
                source.write(60)
                await source.send(20)

    (place := tmp_path / "backups").mkdir()
    with ThreadPoolExecutor(1) as pool:  # Playwright has an event loop on this thread
        pool.submit(asyncio.run, back_up()).result()
    next(place.glob(f"*/*/changes/{31:020}-*")).unlink()

    with running_ui(tmp_path, "--from", place) as ui:
        sign_in(page, ui, "?span=all")
        expect(page.locator("#health")).to_contain_text(str(place))
        expect(page.locator("#reach-notes .warning")).to_be_visible()
        page.click(".plot .gap", force=True)
        expect(page.locator("#changes [role=alert]")).to_be_visible()
        expect(page.locator(ROWS)).to_have_count(0)


def test_an_alarm_a_stopped_node_and_a_stopped_page_server_are_said(page, tmp_path, expect):
    with Datastore(Kind.KVSHIM, tmp_path, ["--quota-backend-bytes=1MiB"]) as node:
        with running_ui(tmp_path, "--data-dir", node.data_dir) as ui:
            sign_in(page, ui)
            expect(page.locator("#health h1")).to_have_text("Healthy")

            with closing(EtcdClient(node.target)) as client, suppress(grpc.RpcError):  # the quota
                for number in range(200):
                    client.put(b"big-%d" % number, bytes(30_000))
            page.click("#refresh")
            expect(page.locator("#health [role=alert]")).to_be_visible()
            expect(page.locator(ROWS).last).to_contain_text("big-0")

            node.stop()
            page.keyboard.press("r")
            expect(page.locator("#health")).to_contain_text(str(node.data_dir))
            settle(page)

        page.keyboard.press("r")
        expect(page.locator("#health h1")).to_have_text("Disconnected")
        expect(page.locator("#changes [role=alert]")).to_be_visible()


def test_a_tunnel_that_hangs_does_not_leave_the_cluster_healthy(page, demo, expect):
    page.add_init_script(
        "const real = AbortSignal.timeout.bind(AbortSignal);"
        "AbortSignal.timeout = (ms) => real(window.hangs ? 10 : ms);"
    )
    sign_in(page, demo)
    page.route("**/api/health", lambda _route: None)
    page.evaluate("window.hangs = true")
    page.keyboard.press("r")
    expect(page.locator("#health h1")).to_have_text("Disconnected")


def test_a_namespace_that_was_deleted_and_compacted_is_found_in_the_backups(page, tmp_path, expect):
    (place := tmp_path / "backups").mkdir()
    shop = b"/registry/namespaces/shop"
    with Datastore(Kind.KVSHIM, tmp_path, [f"--backup-to={place}"]) as node:
        wait_until(lambda: list(place.glob("*/*/copies/*.proved")), 120, node.tail)
        with closing(EtcdClient(node.target)) as client:
            client.put(shop, namespace("shop"))
            client.put(WEB, deployment("web:1", "helm"))
            client.put(shop, namespace("shop", deletionTimestamp="2026-01-02T03:04:05Z"))
            client.delete(WEB)
            client.delete(shop)
            client.put(b"later", b"")
            client.compact(7)
        subprocess.run([KVSHIM, "backup", "now", "--data-dir", node.data_dir], check=True)

        with running_ui(tmp_path, "--data-dir", node.data_dir) as ui:
            sign_in(page, ui, "?deleted=1")
            expect(page.locator("#reach")).to_contain_text("backups")
            page.click(f"{ROWS}:has-text('namespaces/shop')")
            page.click(f"{ROWS}:has-text('deployments/shop/web')")
            expect(page.locator("#object .code")).to_contain_text("image: web:1")
            expect(page.locator("#versions .change")).to_have_count(2)
            page.click("#plan-undo")
            _, *arguments = shlex.split(page.text_content(".undo code"))

        subprocess.run([KVSHIM, *arguments], cwd=tmp_path, check=True)
    manifests = yaml.safe_load_all((tmp_path / "undo-5.yaml").read_text())
    assert [each["kind"] for each in manifests] == ["Namespace", "Deployment"]
