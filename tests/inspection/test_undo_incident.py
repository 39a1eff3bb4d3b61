"""Which objects `kvshim undo` brings back, and from which moment, on written histories."""

import re
import shlex

import pytest
import yaml

from kvshim.inspection.kubernetes.keys import parse_key
from kvshim.inspection.kubernetes.plan import LeftOut
from kvshim.inspection.store_source import StoreSource
from tests.inspection.kubernetes.stored import as_json
from tests.inspection.support import k8s, write_store

TERMINATING = {"deletionTimestamp": "2026-01-02T03:04:05Z"}
COMPLETE = {"conditions": [{"type": "Complete", "status": "True"}]}
OF_RELEASE = {"meta.helm.sh/release-name": "app", "meta.helm.sh/release-namespace": "shop"}


class Thing:
    """An object. Calling it gives a put, and `gone` is its deletion."""

    def __init__(self, path, kind, api_version="v1", owner=None, **fields):
        self.key = f"/registry/{path}".encode()
        name = parse_key(self.key)
        self.name, self.gone = str(name), (self.key, None)
        self.reference = {"apiVersion": api_version, "kind": kind, "name": name.name, "uid": path}
        self.content = k8s(api_version, kind, name.namespace, name.name, **fields)
        self.content["metadata"]["uid"] = path
        if owner:
            self.content["metadata"]["ownerReferences"] = [owner.reference | {"controller": True}]

    def __call__(self, metadata=(), **fields):
        metadata = self.content["metadata"] | dict(metadata)
        return self.key, as_json(self.content | fields | {"metadata": metadata})


SHOP = Thing("namespaces/shop", "Namespace")
DEFINITION = Thing(
    "apiextensions.k8s.io/customresourcedefinitions/bases.example.com",
    "CustomResourceDefinition",
    "apiextensions.k8s.io/v1beta1",
    spec={
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "bases", "kind": "Base"},
    }
    | {
        "versions": [{"name": "v1", "served": True, "storage": True}],
        "preserveUnknownFields": False,
    }
    | {"validation": {"openAPIV3Schema": {"type": "object"}}},
)
BASE = Thing("example.com/bases/shop/orders", "Base", "example.com/v1")
TEMPLATES = {"volumeClaimTemplates": [{"metadata": {"name": "data"}}]}
SET = Thing("statefulsets/shop/db", "StatefulSet", "apps/v1", BASE, spec=TEMPLATES)
POD = Thing("pods/shop/db-0", "Pod", owner=SET)
CLAIM = Thing("persistentvolumeclaims/shop/data-db-0", "PersistentVolumeClaim", spec={})
LOGIN = Thing("secrets/shop/login", "Secret", owner=BASE, data={"p": "b2xk"})
JOB = Thing("jobs/shop/charge", "Job", "batch/v1")
ROLE = Thing("clusterroles/app", "ClusterRole", "rbac.authorization.k8s.io/v1")
A, B, C = (Thing(f"configmaps/shop/{name}", "ConfigMap") for name in "abc")
V1, V2 = (Thing(f"secrets/shop/sh.helm.release.v1.app.v{n}", "Secret") for n in (1, 2))
OPERATED = (BASE, SET, POD, CLAIM, LOGIN)


def helm(status):
    return {"labels": {"owner": "helm", "name": "app", "status": status}}


def pause(seconds):
    return [(b"other", b"")] * (seconds // 2)


class EveryTwoSeconds:
    def time_of(self, revision):
        return revision * 2000

    def revision_at(self, time_ms):
        return time_ms // 2000


class Report:
    def __init__(self, done):
        self.code, self.text, self.out = done.code, done.err, done.out
        left_out, _, back = done.err.partition("Comes back:")
        self.left_out, self.back = (
            dict(re.findall(r"^  (\w\S*/\S+): (.*)", part, re.MULTILINE))
            for part in (left_out, back)
        )

    def mentions(self, label, thing):
        return any(thing.name in e for e in self.text.splitlines() if e.startswith(label))

    @property
    def advice(self):
        return re.search(r"`kvshim undo (.*?)`", self.text)[1]

    @property
    def revision(self):
        return re.search(r"--revision \d+", self.text)[0]


def names(*things):
    return {each.name for each in things}


@pytest.fixture
def history(tmp_path, monkeypatch, kvshim):
    """Writes changes from revision 4 on, and returns a function that runs `undo`."""
    monkeypatch.setenv("ETCD_DATA_DIR", str(tmp_path / "data"))
    monkeypatch.chdir(tmp_path)
    start = StoreSource.__init__

    def with_times(self, path, _times=None, *others, **more):
        start(self, path, EveryTwoSeconds(), *others, **more)

    monkeypatch.setattr(StoreSource, "__init__", with_times)

    def write(*changes):
        write_store(tmp_path / "data", [SHOP(), DEFINITION(), *changes])
        return lambda words: Report(kvshim("undo", *shlex.split(words)))

    return write


def test_an_owner_returns_after_its_state_and_the_rest_is_left_to_controllers(history):
    foreground = [BASE(TERMINATING), *(each.gone for each in reversed(OPERATED))]
    done = history(*(each() for each in OPERATED), A(), *foreground, A.gone)("base/shop/orders")
    assert list(done.back) == [LOGIN.name, CLAIM.name, BASE.name]
    assert SET.name in done.back[CLAIM.name]
    assert done.left_out == {SET.name: LeftOut.OPERATED, POD.name: LeftOut.RECREATED}
    assert done.mentions("Note", A)


def test_the_claim_that_a_smaller_statefulset_lost_returns_with_its_size(history):
    undo = history(SET(), CLAIM(), SET(spec=TEMPLATES | {"replicas": 0}), CLAIM.gone)
    assert list(undo("sts/shop/db").back) == [CLAIM.name, SET.name]


def test_a_definition_returns_with_its_objects_and_what_they_owned(history):
    removal = [DEFINITION(TERMINATING), BASE.gone, DEFINITION.gone, LOGIN.gone]
    done = history(BASE(), LOGIN(), *removal)(DEFINITION.name)
    assert set(done.back) == names(DEFINITION, BASE, LOGIN)


def test_objects_of_a_namespace_that_is_gone_are_problems(history):
    done = history(A(), A.gone, SHOP.gone)("cm --revision 4")
    assert (done.code, done.back, done.mentions("Problem", A)) == (1, {}, True)


def test_an_encrypted_secret_that_an_operator_may_have_owned_is_a_problem(history):
    undo = history(BASE(), (LOGIN.key, b"k8s:enc:aesgcm:v1:k1:0123"), BASE.gone, LOGIN.gone)
    assert undo(BASE.name).mentions("Problem", LOGIN)
    assert undo(f"{BASE.name} --exclude secrets").code == 0


def test_the_advised_revision_is_before_the_removal_began(history):
    uninstall = [V1(helm("uninstalling")), *pause(90), CLAIM(TERMINATING), A.gone, V1.gone]
    undo = history(
        V1(helm("deployed")), CLAIM(), A(), *uninstall, SHOP(TERMINATING), CLAIM.gone, SHOP.gone
    )
    first = undo("ns/shop")
    assert all(first.mentions("Warning", each) for each in (V1, CLAIM, A))
    done = undo(f"ns/shop {first.revision}")
    assert set(done.back) == names(SHOP, V1, CLAIM, A)
    assert "uninstalling" not in done.out


def test_a_removal_that_takes_over_a_minute_is_followed_to_its_start(history):
    many = [Thing(f"configmaps/shop/{n}", "ConfigMap") for n in range(40)]
    created = [each({"labels": {"app": "web"}}) for each in (A, *many)]
    undo = history(*created, A.gone, *pause(10), *(each.gone for each in many))
    assert set(undo("-l app=web").back) == names(*many)
    assert set(undo(undo(many[-1].name).advice).back) == names(*many)


def test_labels_select_and_a_slow_finalizer_does_not_hide_the_start(history):
    web = {"labels": {"app": "web"}}
    removal = [CLAIM(web | TERMINATING), A.gone, B.gone, *pause(90), CLAIM.gone]
    done = history(SHOP(web), CLAIM(web), A(web), B(), *removal)("-l app=web -n shop")
    assert set(done.back) == names(CLAIM, A)


def test_objects_outside_the_namespace_get_a_command_of_their_own(history):
    web, other = {"labels": {"app": "web"}}, Thing("clusterroles/other", "ClusterRole")
    undo = history(A(web), ROLE(web), other(), ROLE.gone, A.gone, other.gone)
    assert set(undo(undo("-l app=web -n shop").advice).back) == names(ROLE)


INSTALL = [V1(helm("superseded")), V2(helm("deployed")), B()]
INSTALL += [each({"annotations": OF_RELEASE}) for each in (A, ROLE)]
UNINSTALL = [V2(helm("uninstalling")), A.gone, B.gone, ROLE.gone]


@pytest.mark.parametrize(
    ("end", "records"),
    [
        ([V1.gone, V2.gone], [V1, V2]),
        ([V2(helm("uninstalled"))], [V2]),
        ([V1.gone, V2.gone, V1(helm("deployed") | {"uid": "new"})], []),
    ],
    ids=["purged", "history kept", "installed again"],
)
def test_a_release_returns_to_before_its_uninstall(history, end, records):
    done = history(*INSTALL, *UNINSTALL, *end)("--release app -n shop")
    assert set(done.back) == names(A, ROLE, *records)
    assert "uninstall" not in done.out


def test_an_object_of_a_release_leads_to_the_release_in_the_same_source(history, tmp_path):
    undo = history(*INSTALL, *UNINSTALL, V1.gone, V2.gone)
    (tmp_path / "data").rename(tmp_path / "moved")
    done = undo(undo(f"{A.name} --from moved -o undo.yaml").advice)
    assert (set(done.back), done.out) == (names(A, ROLE, V1, V2), "")


def test_an_object_leads_to_a_release_that_kept_its_history(history):
    undo = history(*INSTALL, *UNINSTALL, V2(helm("uninstalled")))
    assert set(undo(undo(A.name).advice).back) == names(A, ROLE, V2)


@pytest.mark.parametrize("selection", ["--release app", "-l app=db"])
def test_a_selection_returns_to_before_its_namespace_was_emptied(history, selection):
    selected = {"annotations": OF_RELEASE, "labels": {"app": "db"}, "ownerReferences": []}
    emptied = [SHOP(TERMINATING), CLAIM.gone, SET.gone, V1.gone, SHOP.gone]
    undo = history(V1(helm("deployed")), SET(selected), CLAIM(), *emptied, SHOP({"uid": "new"}))
    assert set(undo(f"{selection} -n shop").back) >= names(SET, CLAIM)


def test_an_upgrade_that_prunes_a_record_is_not_an_uninstall(history):
    undo = history(*INSTALL, V1.gone, B.gone)
    assert (undo("--release app -n shop").code, "--release" in undo(B.name).text) == (1, False)


def test_an_object_with_another_uid_is_reported_and_replaced_only_by_name(history):
    again = [SHOP({"uid": "new"}), LOGIN({"uid": "new"}, data={})]
    undo = history(LOGIN(), SHOP(TERMINATING), LOGIN.gone, SHOP.gone, *again)
    first = undo("ns/shop")
    assert (first.back, first.left_out[LOGIN.name]) == ({}, LeftOut.REPLACED)
    assert first.mentions("Warning", LOGIN)
    assert "b2xk" in undo(f"{LOGIN.name} {first.revision}").out


@pytest.mark.parametrize(
    "applied",
    [
        {"annotations": {"kubectl.kubernetes.io/last-applied-configuration": "{}"}},
        {"managedFields": [{"operation": "Apply"}]},
    ],
)
def test_an_undo_that_stopped_before_its_patches_can_be_finished(history, applied):
    undo = history(A(applied), A.gone, A({"uid": "new"}))
    again = undo("-n shop --revision 4")
    assert (again.mentions("Warning", A), "other data" in again.text) == (True, False)
    assert "--patch-file" in undo(f"{A.name} {again.revision} -o undo.yaml").text


def test_a_redeploy_does_not_hide_what_was_deleted_before_the_namespace(history):
    again = [SHOP({"uid": "new"}), LOGIN({"uid": "new"}, data={})]
    undo = history(LOGIN(), LOGIN.gone, SHOP(TERMINATING), SHOP.gone, *again)
    assert undo(f"ns/shop {undo('ns/shop').revision}").left_out[LOGIN.name] == LeftOut.REPLACED


@pytest.mark.parametrize(("work", "status"), [(JOB, COMPLETE), (BASE, {"phase": "Completed"})])
@pytest.mark.parametrize("revision", [4, 5])
def test_finished_work_returns_only_by_name(history, work, status, revision):
    undo = history(work(), work(status=status), work.gone)
    assert undo(f"-n shop --revision {revision}").left_out[work.name] == LeftOut.FINISHED
    named = undo(f"{work.name} --revision {revision}")
    assert (set(named.back), named.mentions("Warning", work)) == (names(work), True)


@pytest.mark.parametrize(
    "metadata", [{}, {"annotations": OF_RELEASE}, {"managedFields": [{"operation": "Apply"}]}]
)
def test_finished_work_that_the_next_deploy_repeats_has_a_warning(history, metadata):
    done = history(JOB(metadata, status=COMPLETE), JOB.gone)("-n shop --revision 4")
    assert done.mentions("Warning", JOB) == bool(metadata)


def test_what_failed_because_of_the_deletion_has_not_finished(history):
    pod, failed = Thing("pods/shop/tool", "Pod"), {"phase": "Failed"}
    removal = [pod(TERMINATING, status=failed), pod.gone, BASE(status=failed), BASE.gone]
    done = history(pod(), BASE(), SHOP(TERMINATING), *removal, SHOP.gone)("ns/shop")
    assert set(done.back) == names(SHOP, pod, BASE)
    assert done.mentions("Warning", pod)


def test_several_names_share_a_moment_unless_they_are_far_apart(history):
    undo = history(A(), B(), C(), C.gone, *pause(90), A.gone, B.gone)
    assert set(undo("cm a b -n shop").back) == set(undo("cm/b cm/a -n shop").back) == names(A, B)
    refused = undo("cm a c -n shop")
    assert (refused.code, refused.out) == (1, "")
    assert set(undo(f"cm a c -n shop {refused.revision}").back) == names(A, C)


def test_exclusions_are_listed_and_one_without_effect_is_reported(history):
    undo = history(A(), B(), JOB(), SHOP(TERMINATING), A.gone, B.gone, JOB.gone, SHOP.gone)
    done = undo("ns/shop --exclude jobs --exclude cm/a --exclude cm/c")
    assert done.left_out == dict.fromkeys(names(A, JOB), LeftOut.EXCLUDED)
    assert (set(done.back), done.mentions("Warning", C)) == (names(SHOP, B), True)


def test_a_cordon_is_undone_and_an_old_condition_does_not_return(history):
    node, own = Thing("minions/n", "Node"), {"key": "gpu"}
    lost, cordoned = ({"key": f"node.kubernetes.io/{e}"} for e in ("unreachable", "unschedulable"))
    undo = history(
        node(spec={"taints": [own, lost]}),
        node(spec={"taints": [own, lost], "unschedulable": True}),
        node(spec={"taints": [own, cordoned], "unschedulable": True}),
    )
    assert yaml.safe_load(undo("node/n").out)["spec"] == {"taints": [own, cordoned]}


def test_a_terminating_namespace_names_what_blocks_it(history):
    failure = {"type": "NamespaceDeletionDiscoveryFailure", "status": "True", "message": "metrics"}
    stuck = BASE(TERMINATING | {"finalizers": ["example.com/drop"]})
    done = history(BASE(), SHOP(TERMINATING, status={"conditions": [failure]}), stuck)("ns/shop")
    assert all(each in done.text for each in (BASE.name, "example.com/drop", "metrics"))


def test_a_claim_that_is_still_terminating_is_a_problem(history):
    done = history(SET(), CLAIM(), SET.gone, CLAIM(TERMINATING))(SET.name)
    assert (done.code, done.mentions("Problem", CLAIM)) == (1, True)


def test_a_second_deletion_leads_to_the_start_of_the_first(history):
    first = [SHOP(TERMINATING), LOGIN.gone, A.gone, SHOP.gone]
    again = [SHOP({"uid": "new"}), LOGIN({"uid": "new"}, data={})]
    undo = history(LOGIN(), A(), *first, *again, SHOP(TERMINATING), LOGIN.gone, SHOP.gone)
    done = undo(f"ns/shop {undo('ns/shop').revision}")
    assert (done.code, "b2xk" in done.out) == (0, True)


@pytest.mark.parametrize(
    ("removed", "words"), [(CLAIM, CLAIM.name), (CLAIM, "--since-revision 6"), (SHOP, "ns/shop")]
)
def test_a_disk_that_is_about_to_be_deleted_is_retained_first(history, removed, words):
    volume = Thing("persistentvolumes/disk", "PersistentVolume")
    bound, doomed = {"volumeName": "disk"}, {"persistentVolumeReclaimPolicy": "Delete"}
    undo = history(A(), volume(spec=doomed), CLAIM(spec=bound), removed(TERMINATING, spec=bound))
    assert re.search("kubectl patch persistentvolumes/disk .*Retain", undo(words).text)


@pytest.mark.parametrize(("seconds", "data"), [(0, {"p": "b2xk"}), (90, {})])
def test_an_object_that_a_controller_refilled_returns_to_before_its_deletion(
    history, seconds, data
):
    empty, filled = (LOGIN({"uid": "new"}, data=each) for each in ({}, {"p": "bmV3"}))
    done = history(LOGIN(), LOGIN.gone, empty, *pause(seconds), filled)(LOGIN.name)
    assert yaml.safe_load(done.out)["data"] == data
