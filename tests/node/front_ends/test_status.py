"""What status and refusals say of a front end's own credentials and files."""

from pathlib import Path

import pytest

from tests.node.front_ends.conftest import Start, is_written
from tests.support.messages import pattern, wording
from tests.support.postgres import Postgres
from tests.support.process import StartError
from tests.support.verdicts import wait_for_verdict
from tests.support.waiting import wait_until


def test_status_shows_another_front_ends_outdated_password(
    start: Start, postgres: Postgres, tmp_path: Path
) -> None:
    postgres.sql("create role kv superuser login password 'old-secret'")
    rules = postgres.data / "pg_hba.conf"
    rules.write_text("host all kv 127.0.0.1/32 scram-sha-256\n" + rules.read_text())
    postgres.reload()
    file = tmp_path / "url"
    file.write_text(postgres.url(user="kv:old-secret"))
    asked, ill = start(), start("--datastore-endpoint=", f"--datastore-endpoint-file={file}")
    wait_for_verdict(asked.data_dir, 1)

    postgres.sql("alter role kv password 'new-secret'")
    (cause,) = wait_for_verdict(asked.data_dir, 0, "database-refuses")
    assert cause.member_id == ill.id
    assert ill.name in cause.text
    assert "-secret" not in cause.sentence
    file.write_text(postgres.url(user="kv:new-secret"))
    wait_for_verdict(asked.data_dir, 1)

    postgres.sql("alter role kv password 'old-secret'")
    file.unlink()
    assert str(file) in wait_for_verdict(asked.data_dir, 1, "file-unusable")[0].text


def test_advice_for_a_front_ends_damaged_note_starts_it(start: Start, tmp_path: Path) -> None:
    end = start()
    wait_until(lambda: is_written(end, b"key", b""))
    end.stop()
    (end.data_dir / "member.json").write_text("{")
    advice = wording("data_dir.cache_note_damaged", directory=end.data_dir)
    with pytest.raises(StartError, match=pattern(advice)):
        end.start()
    end.data_dir.rename(tmp_path / "elsewhere")
    end.start()
    assert end.client.range(b"key").count == 1
