"""The way to a bucket: questions, people's own files, and new credentials."""

import os
import re

import pytest

from kvshim.backup.destination.destinations import DestinationError
from kvshim.base.errors import KvshimError
from kvshim.machine.setup import choices
from tests.backup.mock_s3 import URL, mock_s3
from tests.machine.setup.setup_operator import operating
from tests.support.messages import pattern, says, wording

ID, SECRET = "my-key-id", "my/secret+key#1"
KEYS = {"AWS_ACCESS_KEY_ID": ID, "AWS_SECRET_ACCESS_KEY": SECRET}
LINES = f"AWS_ACCESS_KEY_ID={ID}\nAWS_SECRET_ACCESS_KEY={SECRET}\n"


@pytest.fixture
def s3(monkeypatch):
    with mock_s3(monkeypatch) as server:
        server.signer, server.endpoint = f"{ID}/garage", os.environ["AWS_ENDPOINT_URL"]
        server.variables = {**KEYS, "AWS_ENDPOINT_URL": server.endpoint, "AWS_REGION": "garage"}
        yield server


@pytest.fixture
def operator(s3, tmp_path, monkeypatch, capsys):
    with operating(tmp_path, monkeypatch) as made:
        yield made
    assert not re.search(f"{ID}|secret\\+key", str([made.questions, capsys.readouterr()]))


def test_region_is_asked_together_with_an_endpoint(operator, s3):
    operator.types(URL, s3.endpoint, "garage", ID, SECRET)
    assert operator.chooses().credentials == s3.variables


def test_each_wrong_answer_is_asked_again_and_the_others_are_kept(operator, s3, capsys):
    operator.types(
        *("s3://typo/k3s", s3.endpoint.removeprefix("http://"), "", "wrong-id", SECRET),
        *("", s3.endpoint, "", "", ""),
        *("", "", "", ID, ""),
        *("", "", "garage", "", ""),
        *(f"{URL}/k3s", "", "", "", ""),
    )
    plan = operator.chooses()
    assert (plan.settings["backup-to"], plan.credentials) == (f"{URL}/k3s", s3.variables)
    said = capsys.readouterr().out
    assert says(said, f"s3://typo/k3s at {s3.endpoint} " + wording("object_store.no_bucket"))
    assert SECRET not in said


def test_saved_credentials_are_defaults_for_a_new_bucket_but_are_not_shown(operator, s3):
    operator.has_node(f"{URL}/old", s3.variables | {"AWS_SESSION_TOKEN": "token"})
    operator.types("", "", "", "")
    assert not operator.chooses(f"{URL}/new").credentials


def test_failed_bucket_can_be_given_up_for_local_backups(operator, s3):
    operator.types(URL, s3.endpoint, "", ID, SECRET, "none")
    plan = operator.chooses(dry_run=True)
    assert (plan.settings["backup-to"], plan.credentials) == ("/var/backups/kvshim", {})


def test_command_that_has_asked_nothing_ends_at_a_failed_check(operator, s3):
    operator.types()
    with pytest.raises(DestinationError, match=pattern(wording("object_store.other_region"))):
        operator.chooses(URL, f"{LINES}AWS_ENDPOINT_URL={s3.endpoint}")
    assert not operator.questions


@pytest.mark.parametrize("end", ["/bucket", "/bucket/"])
def test_endpoint_may_end_with_its_bucket(operator, s3, end):
    operator.chooses(URL, f"{LINES}AWS_REGION=garage\nAWS_ENDPOINT_URL={s3.endpoint}{end}")
    assert s3.requests["list"] == 1


FORMS = {
    "one line": "export {0}={4} {1}='{5}' {2}={6} {3}={7}  # for kvshim\n",
    "semicolons": 'export {0}={4}; export {1}="{5}";\nexport {2}={6} && export {3}={7}\n',
    "continued": "export {0}={4} \\\r\n  {1}={5} \\\r\n  {2}={6} \\\r\n  {3}={7}\r\n",
    "declared": 'declare -x {0}="{4}"\nset {1}={5}\n$Env:{2}="{6}"\nexport {3}={7};\n',
    "comments": "# {0}=old {1}=old \\\n{0} = {4} # new\n{1}={5}\n{2}={6}\n{3}=\u201c{7}\u201d\n",
    "quoted comments": 'export {0}="{4}" # mine\n{1}=\'{5}\'  # new\n{2}={6}\n{3}="{7}" # a=b\n',
    "aws": "[default]\naws_access_key_id = {4}\naws_secret_access_key = {5}\n"
    "endpoint_url = {6}\nregion = {7}\n",
}


@pytest.mark.parametrize("form", FORMS)
def test_credentials_file_may_have_any_usual_form(operator, s3, form, capsys):
    text = FORMS[form].format(*s3.variables, *s3.variables.values())
    assert operator.chooses(URL, text).credentials == s3.variables
    assert not capsys.readouterr().out


def test_section_of_rclone_is_used_and_its_other_names_are_listed(operator, s3, capsys):
    text = f"[home]\ntype = s3\nprovider = Other\naccess_key_id = {ID}\nregion = garage\n"
    operator.chooses(URL, f"{text}secret_access_key = {SECRET}\nendpoint = {s3.endpoint}\n")
    assert says(capsys.readouterr().out, wording("setup.ignored_names", names="type, provider"))


@pytest.mark.parametrize("name", ["RESTIC_REPOSITORY", "AWS_ENDPOINTS", "AWS_S3_ENDPOINT"])
def test_endpoint_under_another_name_is_listed_as_ignored(operator, s3, name, capsys, monkeypatch):
    monkeypatch.setattr(choices, "holds_backups", lambda _: False)
    operator.chooses(URL, f"{LINES}{name}={s3.endpoint}\nbGluZSBvZiBhIGtleQ==\n")
    said = capsys.readouterr().out
    assert says(said, wording("setup.ignored_names", names=name))
    assert says(said, wording("setup.no_endpoint", endpoint="AWS_ENDPOINT_URL"))


@pytest.mark.parametrize(
    "text",
    [
        f"[one]\n{LINES.lower()}[two]\n{LINES.lower()}",
        f"[default]\naccess_key = {ID}\nsecret_key = {SECRET}\n",
        f"Access key ID,Secret access key\n{ID},{SECRET}\n",
        f"AWS_ACCESS_KEY_ID: {ID}\nAWS_SECRET_ACCESS_KEY: {SECRET}\n",
        f"AWS_ENDPOINT_URL=http://127.0.0.1:1 {' '.join(LINES.split())} restic init\n",
    ],
    ids=["two profiles", "s3cmd", "csv", "yaml", "command"],
)
def test_other_file_is_refused_with_the_lines_to_write(operator, s3, text):
    with pytest.raises(KvshimError, match=pattern(wording("setup.credentials_file"))) as refusal:
        operator.chooses(URL, text)
    assert SECRET not in str(refusal.value)
    s3.signer = f"{ID}/us-east-1"
    names = re.findall(r"(\w+)=\S*\.\.\.", str(refusal.value))
    operator.chooses(URL, "".join(f"{name}={s3.variables[name]}\n" for name in names))


OLD = {"AWS_ACCESS_KEY_ID": "old", "AWS_SECRET_ACCESS_KEY": "old", "AWS_SESSION_TOKEN": "old"}


def test_new_credentials_keep_the_other_settings(operator, s3, tmp_path):
    others = {"AWS_PROXY_EXCLUDES": "127.0.0.1", "AWS_SSE_KMS_KEY_ID": "kms", "NO_PROXY": "*"}
    operator.has_node(URL, s3.variables | OLD | others)
    assert operator.variables_after(operator.chooses("", LINES)) == s3.variables | others
    assert os.environ["NO_PROXY"] == "*", "the check must connect as the service does"


def test_ignored_name_replaces_no_saved_setting(operator, s3):
    operator.has_node(URL, s3.variables | OLD)
    plan = operator.chooses("", f"{LINES}AWS_ENDPOINTS={s3.endpoint}\nAWS_S3_REGION=garage\n")
    assert operator.variables_after(plan).items() >= s3.variables.items()


def test_new_region_replaces_the_one_saved_under_its_other_name(operator, s3):
    operator.has_node(URL, s3.variables | {"AWS_REGION": "old"})
    plan = operator.chooses("", f"{LINES}AWS_DEFAULT_REGION=garage\n")
    assert "AWS_REGION" not in operator.variables_after(plan)


@pytest.mark.parametrize("changed", ["bucket", "endpoint"])
def test_another_destination_keeps_no_setting(operator, s3, changed):
    saved = s3.variables | OLD | {"AWS_SSE_KMS_KEY_ID": "kms"}
    if changed == "bucket":
        operator.has_node("s3://old", saved)
    else:
        operator.has_node(URL, saved | {"AWS_ENDPOINT_URL": "http://127.0.0.1:1"})
    plan = operator.chooses(URL, "\n".join(map("=".join, s3.variables.items())))
    assert operator.variables_after(plan) == s3.variables


@pytest.mark.parametrize("path", ["{}/ca.crt", "ca.crt"], ids=["hidden", "relative"])
def test_ca_file_that_the_service_cannot_read_is_refused(operator, s3, path, monkeypatch):
    """conformance/distributions follows the steps."""
    monkeypatch.chdir(operator.folder)
    monkeypatch.setattr("kvshim.machine.services.service._HIDDEN", [operator.folder])
    (operator.folder / "ca.crt").touch()
    variables = s3.variables | {"AWS_CA_BUNDLE": path.format(operator.folder)}
    with pytest.raises(KvshimError, match=pattern(wording("setup.file_unreadable"))):
        operator.chooses(URL, "\n".join(map("=".join, variables.items())))
