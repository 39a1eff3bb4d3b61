"""The page in Chromium during an incident, and its commands when pasted into a shell."""

import os
import re
import shutil
import subprocess
import sys
from contextlib import closing, contextmanager, suppress
from urllib.parse import urlencode

import grpc
import pyrage
import pytest
import yaml

from tests.backup.mock_s3 import URL, mock_s3
from tests.inspection.support import SECONDS_MAX, deployment, secret, write_store
from tests.inspection.ui.browser import IN_BROWSER, ROWS, sign_in
from tests.inspection.ui.incidents import OPENED, config, deleted
from tests.inspection.ui.support import SECRET, WEB, running_ui
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.program import KVSHIM

pytestmark = IN_BROWSER


@contextmanager
def node_with_compacted_changes(directory, place):
    """`WEB` changes at revisions 4 and 5, which only the backups have."""
    (key := directory / "backup.key").write_text(str(pyrage.x25519.Identity.generate()))
    key.chmod(0o600)
    flags = [f"--backup-to={place}", f"--backup-key-file={key}"]
    with Datastore(Kind.KVSHIM, directory, flags) as node:
        back_up = [KVSHIM, "backup", "now", "--data-dir", node.data_dir]
        subprocess.run(back_up, check=True)
        with closing(EtcdClient(node.target)) as client:
            client.put(*OPENED)
            for version in (1, 2, 3):
                client.put(WEB, deployment(f"web:{version}", "helm"))
            client.put(b"later", b"")
            client.compact(6)
        subprocess.run(back_up, check=True)
        yield node


@pytest.fixture
def backed_up(tmp_path):
    (place := tmp_path / "backups").mkdir()
    with node_with_compacted_changes(tmp_path, place) as node:
        yield node


def offered_undo(page, ui, revision):
    sign_in(page, ui, f"?{urlencode({'key': WEB, 'change': revision})}")
    page.click("#plan-undo")
    return page.text_content(".undo code")


def images_in(folder):
    return sorted(
        manifest["spec"]["template"]["spec"]["containers"][0]["image"]
        for manifest in (yaml.safe_load(each.read_text()) for each in folder.glob("undo*.yaml"))
    )


def test_two_undos_work_when_pasted_after_the_node_has_stopped(page, backed_up, tmp_path):
    with running_ui(tmp_path, "--data-dir", backed_up.data_dir) as ui:
        commands = [offered_undo(page, ui, 4)]
        backed_up.stop()
        commands.append(offered_undo(page, ui, 5))
    shell = {"cwd": tmp_path, "env": os.environ | {"PATH": str(KVSHIM.parent)}}
    for command in commands:
        subprocess.run(command, shell=True, check=True, timeout=SECONDS_MAX, **shell)
    assert images_in(tmp_path) == ["web:1", "web:2"]


def user_with_sudo(folder, variables):
    """The words before a command of `nobody`, on a machine whose service has these variables."""
    files = {
        "/etc/default/kvshim": "".join(f"{name}={text}\n" for name, text in variables.items()),
        "/etc/sudoers.d/test": "nobody ALL=(ALL) NOPASSWD: ALL\n",
        "/usr/local/sbin/kvshim": f'#!/bin/sh\nexec "{KVSHIM}" "$@"\n',
    }
    mounts = ""
    for path, text in files.items():
        (own := folder / path[1:]).parent.mkdir(parents=True)
        own.write_text(text)
        own.chmod(0o500 if "sbin" in path else 0o400)
        mounts += f"mount --bind {own.parent} {os.path.dirname(path)} && "
    user = "setpriv --reuid=nobody --regid=nogroup --clear-groups env -i PATH=/usr/bin:/bin"
    return ["unshare", "--mount", "sh", "-c", f'{mounts}exec {user} "$@"', "sh"]


@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("sudo"), reason="needs root and sudo")
def test_an_undo_from_a_bucket_works_when_pasted_by_a_user_with_sudo(page, tmp_path, monkeypatch):
    (home := tmp_path / "home").mkdir()
    shutil.chown(home, "nobody")
    with mock_s3(monkeypatch), node_with_compacted_changes(tmp_path, f"{URL}/k3s") as node:
        variables = {name: text for name, text in os.environ.items() if name.startswith("AWS_")}
        user = user_with_sudo(tmp_path / "root", variables | {"ETCD_DATA_DIR": node.data_dir})
        # Without the service's credentials and endpoint, a command would ask the real cloud.
        probe = "from kvshim.config.service_variables import *; print(service_data_dir())"
        found = subprocess.check_output([*user, "sudo", sys.executable, "-c", probe], text=True)
        assert found == f"{node.data_dir}\n"

        program = [*user, "sudo", "kvshim"]
        with running_ui(tmp_path, "--data-dir", node.data_dir, program=program) as ui:
            command = offered_undo(page, ui, 4)
        node.stop()
        pasted = [*user, "sh", "-c", f"{command} && grep -q web:1 undo*.yaml"]
        subprocess.run(pasted, cwd=home, check=True, timeout=SECONDS_MAX)
    assert images_in(home) == ["web:1"]


def test_a_reload_finds_the_backups_of_a_node_that_was_down(page, backed_up, tmp_path, expect):
    backed_up.stop()
    with running_ui(tmp_path, "--data-dir", backed_up.data_dir) as ui:
        sign_in(page, ui)
        expect(page.locator("#reach-notes")).to_contain_text("--backups")
        backed_up.start()
        page.reload()
        expect(page.locator(ROWS)).to_have_count(5)
        expect(page.locator("#reach")).to_contain_text("backups")


def test_busiest_counts_the_chosen_period_after_a_compaction(page, backed_up, tmp_path, expect):
    with running_ui(tmp_path, "--data-dir", backed_up.data_dir) as ui:
        sign_in(page, ui, "?span=1h")
        busiest = page.locator(".chart:has-text('Busiest') .bar").first
        expect(busiest).to_have_attribute("title", re.compile(r"deployments\n3 writes"))


def test_an_open_page_says_that_there_are_new_changes(page, tmp_path, expect):
    with (
        Datastore(Kind.KVSHIM, tmp_path) as node,
        closing(EtcdClient(node.target)) as client,
        running_ui(tmp_path, "--data-dir", node.data_dir) as ui,
    ):
        client.put(WEB, deployment("web:1", "helm"))
        sign_in(page, ui)
        client.put(b"/registry/leases/shop/leader", b"renewed")
        page.evaluate("import('/changes.js').then(it => it.lookForNewChanges())")
        expect(page.locator("#new-changes")).to_be_hidden()

        client.delete(WEB)
        page.click("#new-changes")
        expect(page.locator(ROWS).first).to_contain_text("deleted")
        expect(page.locator("#new-changes")).to_be_hidden()


def test_a_change_before_a_deletion_says_that_it_has_an_older_value(page, tmp_path, expect):
    writes = [OPENED, (SECRET, secret("old")), (SECRET, secret("new")), (SECRET, None)]
    with running_ui(tmp_path, "--data-dir", write_store(tmp_path, writes)) as ui:
        sign_in(page, ui)
        page.locator(ROWS).nth(1).click()
        expect(page.locator("#undo h3")).to_contain_text("older version")
        page.locator(ROWS).first.click()
        expect(page.locator("#undo h3")).to_have_text("Bring it back")


@pytest.mark.parametrize("across", [0.15, 0.5, 0.85])
def test_a_click_on_a_red_bar_lists_its_deletions_first(page, tmp_path, expect, across):
    writes = [config("a"), config("b"), *deleted(config("a")), config("c"), config("d")]
    with running_ui(tmp_path, "--data-dir", write_store(tmp_path, writes)) as ui:
        sign_in(page, ui)
        bar = page.locator(".column[style*='--deleted: 1']").bounding_box()
        page.mouse.click(bar["x"] + across * bar["width"], bar["y"] + bar["height"] / 2)
        expect(page.locator(ROWS).first).to_contain_text("deleted")


def test_the_search_takes_kubectls_words_and_a_key(page, tmp_path, expect):
    other = b"/registry/deployments/shop-2/web"
    writes = [(key, deployment("web:1", "helm")) for key in (other, WEB)] + [config("web")]
    with running_ui(tmp_path, "--data-dir", write_store(tmp_path, writes)) as ui:
        for text in ("deploy/web -n shop", "--namespace=shop deploy/web", WEB.decode()):
            sign_in(page, ui, f"?{urlencode({'q': text})}")
            expect(page.locator(f"{ROWS} .name")).to_have_text(["deployments/shop/web"])


def test_the_demo_does_not_name_who_deleted_its_namespace(page, demo, expect):
    sign_in(page, demo, "?resource=namespaces&span=all")
    expect(page.locator(f"{ROWS}:has-text('deletion began') .manager")).to_have_text("")


def test_the_headline_says_that_a_full_store_refuses_objects(page, tmp_path, expect):
    with (
        Datastore(Kind.KVSHIM, tmp_path, ["--quota-backend-bytes=16MiB"]) as node,
        closing(EtcdClient(node.target)) as client,
        running_ui(tmp_path, "--data-dir", node.data_dir) as ui,
    ):
        client.put(*OPENED)
        with suppress(grpc.RpcError):
            for number in range(2000):
                client.put(b"/registry/configmaps/shop/%d" % number, bytes(20_000))
        sign_in(page, ui)
        expect(page.locator("#health")).to_contain_text("[quota-refusing]")
        expect(page.locator(".verdict.warning")).to_contain_text("new objects are refused")
