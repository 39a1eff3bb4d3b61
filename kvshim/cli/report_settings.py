"""A node's settings for `kvshim report`, and the removal of secrets from all of its text.

Reads /proc, the service's variables, a config file and the files of URLs. Any thread.
"""

import json
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import dropwhile
from pathlib import Path
from typing import Final, Self

from kvshim.base.errors import KvshimError
from kvshim.config.arguments import parse_arguments
from kvshim.config.config_file import load_config_file
from kvshim.config.datastore_url import HIDDEN
from kvshim.config.flag import Kind
from kvshim.config.flag_tables import BY_NAME, env_name
from kvshim.config.normalize import normalize_variable
from kvshim.config.service_variables import is_service_data_dir, service_variables
from kvshim.notifications.url_files import UrlFileError, read_urls

_FREE_TEXT: Final = frozenset({Kind.STRING, Kind.STRINGS, Kind.IGNORED})
_SHOWN_TEXTS: Final = frozenset({
    "auto-compaction-mode", "auto-compaction-retention", "cipher-suites", "data-dir",
    "client-cert-allowed-hostname", "datastore-schema", "failure-domain", "initial-cluster",
    "log-format", "log-level", "log-outputs", "metrics", "name", "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname", "tls-max-version", "tls-min-version", "wal-dir",
})  # fmt: skip
"""The flags of free text whose values are shown. A new flag is hidden until it is listed."""

_FLAG_OF: Final = {env_name(flag): name for name, flag in BY_NAME.items()}
_PATH: Final = re.compile(r"/[\w./@-]*")
_SECRET_NAME: Final = r"[\w-]*(?:token|password|passphrase|secret|[_-]key(?:_id)?)"
_SECRET_CHARACTERS_MIN: Final = 8
"""A shorter value is removed only beside its name, since it may be an ordinary word."""

_SECRETS: Final = (
    r"()-----BEGIN [A-Z ]*PRIVATE KEY-----(?s:.*?)(?:-----END [A-Z ]*-----|\Z)",
    r"()AGE-SECRET-KEY-[\w-]+",
    r"()[\w-]{22}\.[0-9a-f]{64}",  # a join token
    rf"""(?i)((?<![\w-]){_SECRET_NAME}(?:\\?": ?|=))"""
    r"""(?:\\".*?\\"|"(?:[^"\\\n]|\\.)*"|'[^'\n]*'|[^\s"]+)""",
)
"""Group 1 stays, and the rest is hidden."""

_URL: Final = re.compile(r"(?<![\w+])([\w+]+://)((?:(?!,[\w.-]+=\w+://|,\w+://)[^\s\"`\\])+)")
_PUBLIC_URL: Final = re.compile(
    r"(?:(?:https?|unixs?)://[\w.\[\]:-]+:\d+(?:/health|/readyz|/metrics)?"
    r"|(?:s3|gs|az|file)://[^@?]*)[.,;:')\]]*"
)
"""The address of a member, or a backup destination. Any other URL may be a secret in any part."""


@dataclass(slots=True)
class NodeSettings:
    """Settings as they were given. They are not checked, since a bad one may be the bug."""

    source: str
    directory: Path
    """What relative paths refer to."""
    texts: dict[str, str] = field(default_factory=dict, repr=False)
    variables: dict[str, str] = field(default_factory=dict, repr=False)
    """Those that set no flag, or that a config file overrides."""
    problem: str = ""

    @classmethod
    def of(cls, data_dir: Path, process: Path | None) -> Self:
        """Those of the node's process in /proc, else of the service, else of this environment."""
        with suppress(OSError):  # it has exited
            if process is not None:
                words, entries = (_words(process / name) for name in ("cmdline", "environ"))
                flags = dropwhile(lambda word: not _is_flag(word), words)
                environ = dict(entry.partition("=")[::2] for entry in entries)
                return cls("the running node", process / "cwd")._read(list(flags), environ)
        if is_service_data_dir(data_dir):
            return cls("the service", Path("/"))._read((), service_variables())
        return cls("this command's environment", Path())._read((), os.environ)

    def _read(self, flags: Sequence[str], environ: Mapping[str, str]) -> Self:
        for name, text in environ.items():
            if name in _FLAG_OF:  # after a quote that is not closed, a value has other variables
                self.texts[_FLAG_OF[name]] = normalize_variable(text).partition("\n")[0]
            else:
                self.variables[name] = text
        try:
            self.texts |= parse_arguments(flags).settings.texts
            if file := self.texts.get("config-file"):
                from_file = load_config_file(self.path(file))[0].texts
                self.variables, self.texts = dict(environ), from_file | {"config-file": file}
        except KvshimError:  # its text may quote any line
            self.problem = "The flags or the config file are invalid: the node's log says why."
        return self

    def path(self, text: str) -> Path:
        return self.directory / os.path.expanduser(text)

    def lines(self) -> Iterator[str]:
        yield f"From {self.source}. {self.problem}".rstrip()
        for name, text in sorted(self.texts.items()):
            yield f"--{name}={text if self._is_shown(name) else HIDDEN}"
        yield f"Other variables, by name: {' '.join(sorted(self.variables)) or 'none'}"

    def _is_shown(self, name: str) -> bool:
        text = self.texts[name]
        if name.endswith("-file"):  # unless the file's contents were given by mistake
            return not text or bool(_PATH.fullmatch(text)) or os.path.exists(self.path(text))
        if name == "backup-to":
            return "@" not in text and "?" not in text
        return BY_NAME[name].kind not in _FREE_TEXT or name in _SHOWN_TEXTS

    def secrets(self) -> Iterator[str]:
        """The values that a log or a status must not repeat."""
        shown = " ".join(text for name, text in self.texts.items() if self._is_shown(name))
        yield from (text for text in self.texts.values() if text not in shown)
        for name, text in self.variables.items():
            if re.fullmatch(_SECRET_NAME, name, re.IGNORECASE):
                yield text
        for name in ("notify-file", "heartbeat-url-file"):
            with suppress(UrlFileError):
                yield from read_urls(self.path(self.texts.get(name, "")))


def redacted(text: str, secrets: Sequence[str]) -> str:
    """`text` without these values, and without anything that looks like a secret."""
    for secret in sorted(secrets, key=len, reverse=True):
        if len(secret) >= _SECRET_CHARACTERS_MIN:
            text = text.replace(secret, HIDDEN).replace(json.dumps(secret)[1:-1], HIDDEN)
    for pattern in _SECRETS:
        text = re.sub(pattern, rf"\1{HIDDEN}", text)
    return _URL.sub(lambda url: url[0] if _PUBLIC_URL.fullmatch(url[0]) else url[1] + HIDDEN, text)


def _words(file: Path) -> list[str]:
    return [word for word in os.fsdecode(file.read_bytes()).split("\0") if word]


def _is_flag(word: str) -> bool:
    """False for the interpreter, its options and the program."""
    return word.startswith("-") and word.lstrip("-").partition("=")[0] in BY_NAME
