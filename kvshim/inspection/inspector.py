"""What all questions share: the sources, the keys that a name stands for, and the decoder."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, partial

from kvshim.base.errors import KvshimError
from kvshim.base.kubernetes_folders import shows_prefix
from kvshim.base.progress import Progress, no_progress
from kvshim.inspection.kubernetes.encryption import EncryptionConfig
from kvshim.inspection.kubernetes.keys import (
    DEFAULT_PREFIX,
    PREFIX_MARKER,
    Name,
    make_key,
    parse_key,
    resource_prefix,
)
from kvshim.inspection.kubernetes.names import UnknownName, resolve
from kvshim.inspection.kubernetes.values import Decoder, Secrets, Value
from kvshim.inspection.periods import When, Window, window_of
from kvshim.inspection.source import (
    Moment,
    NotKept,
    Outdated,
    Reach,
    Selection,
    Source,
    State,
    consistently,
)
from kvshim.inspection.store_source import StoreSource


class BadName(KvshimError):
    """The user's text names no key, or not the right number of them."""

    exit_code = 2


@dataclass(frozen=True, slots=True)
class Target:
    """The keys that a user has named."""

    name: Name
    """Parts that were not given are empty. A raw key or prefix has only `name.name`."""
    selection: Selection
    key: bytes | None = None
    """Set if it is one key."""


@dataclass(frozen=True, slots=True)
class Decoding:
    """How keys and values are read."""

    encryption: EncryptionConfig | None = None
    secrets: Secrets = Secrets.HIDE
    prefix: bytes | None = None
    """kube-apiserver's --etcd-prefix; None to look for it in the store."""


class Inspector:
    """Owns its sources. One thread at a time."""

    def __init__(
        self,
        store: StoreSource | None,
        open_source: Callable[[], Source] | None = None,
        decoding: Decoding | None = None,
        progress: Progress = no_progress,
    ) -> None:
        """`open_source` gives all that is known of the past. One of the first two is required.

        It is called only if the store cannot answer, since backups may be slow or unreachable.
        """
        self.store = store
        self.progress = progress
        self._open_source = open_source
        self._opened: Source | None = None
        self._decoding = decoding or Decoding()
        self._prefixes: list[bytes] = []

    @property
    def source(self) -> Source:
        """The source that sees furthest back."""
        if self._opened is None and self._open_source is not None:
            self._opened = self._open_source()
        source = self._opened or self.store
        assert source is not None
        return source

    @property
    def may_see_further(self) -> bool:
        """Whether there is a source besides the store, which has not been needed so far."""
        return self._open_source is not None and self._opened is None

    @property
    def prefixes(self) -> Sequence[bytes]:
        """What the keys of each API server begin with, or only the prefix that the user chose.

        The first call may replace the source's state.
        """
        if not self._prefixes:
            self._prefixes = self._find_prefixes() or [DEFAULT_PREFIX]
        return self._prefixes

    @cached_property
    def prefix(self) -> bytes:
        """The first of `prefixes`. Keys under the others are shown as raw keys."""
        return self.prefixes[0]

    def require_one_prefix(self) -> None:
        """Raise `BadName` if it would be a guess which API server's objects the user means."""
        if len(self.prefixes) > 1 and self.prefix != DEFAULT_PREFIX:
            raise BadName(
                f"several API servers use this store, with the prefixes {_listed(self.prefixes)}:"
                " pass one in --etcd-prefix"
            )

    def prefix_notes(self) -> list[str]:
        """A sentence on whose objects were named, if there was a choice. Reads nothing."""
        if len(self._prefixes) < 2:
            return []
        used, others = _listed(self._prefixes[:1]), _listed(self._prefixes[1:])
        return [
            f"Names refer to the API server with the prefix {used}. The store also has {others}:"
            " choose with --etcd-prefix."
        ]

    @cached_property
    def decoder(self) -> Decoder:
        decoding = self._decoding
        return Decoder(encryption=decoding.encryption, secrets=decoding.secrets, prefix=self.prefix)

    def locate(self, when: When) -> tuple[Source, Reach, Moment]:
        """The nearest source that has a moment, and how far it sees. Raises `NotKept`."""
        if self.store is not None and self._open_source is not None:
            with suppress(NotKept):
                return _locate(self.store, when)
        return _locate(self.source, when)

    def window(self, since: When, through: Moment, default_ms: int) -> tuple[Source, Reach, Window]:
        """The nearest source for the changes since a moment, and as many of them as it has.

        Without `since`, the window is `default_ms` long, or has all of the store if that is more.
        """
        wanted = since
        if not since.given and through.time_ms is not None:
            wanted = When(time_ms=through.time_ms - default_ms, is_default=True)
        if self.store is not None:
            reach = self.store.reach()
            if reach.has(through.revision) and _covers(reach, wanted):
                return self.store, reach, window_of(self.store, reach, since, through)
        reach = self.source.reach()
        if not reach.has(through.revision):
            raise Outdated(f"{through} was compacted while it was being read: try again")
        return self.source, reach, window_of(self.source, reach, wanted, through)

    def object_in(self, state: State, name: Name) -> Value | None:
        """A decoded object; None if the state lacks it."""
        stored = state.get(make_key(name, self.prefix))
        return None if stored is None else self.decoder.decode(stored.key, stored.value)

    def present(self) -> Callable[[Name], Value | None]:
        """Looks up the newest objects. Valid until a source is asked for another state."""
        return partial(self.object_in, _newest(self.store or self.source))

    def select(self, text: str = "", namespace: str = "") -> Target:
        """The keys for a name as kubectl takes it, or for a raw key. Raises `BadName`.

        Without `text` these are all keys, or all of the namespace, including its own.
        """
        if not text:
            return self._select_namespace(namespace)
        key = text.encode(errors="surrogateescape")
        # Backups are asked only about an unknown name: they may have to rebuild a store.
        exact = Selection.of_key(key)
        if not text.startswith("/") and not (self.store and _first_key(self.store, exact)):
            self.require_one_prefix()
            try:
                return self._select_name(resolve(text, namespace, definitions=self._definitions))
            except UnknownName as error:
                source, objects = self.store or self.source, Selection.of_prefix(self.prefix + b"/")
                if _first_key(source, objects) and not _first_key(source, exact):
                    raise BadName(str(error)) from None
        if namespace:
            raise BadName(f"{text} is taken as a key, and a key has no namespace: omit -n")
        return Target(parse_key(key, self.prefix), exact, key)

    def select_prefix(self, text: str) -> Target:
        """The keys that begin with a text."""
        return Target(
            Name("", "", text), Selection.of_prefix(text.encode(errors="surrogateescape"))
        )

    def close(self) -> None:
        try:
            if self._opened is not None:
                self._opened.close()
        finally:
            if self.store is not None:
                self.store.close()

    def _find_prefixes(self) -> list[bytes]:
        if self._decoding.prefix is not None:
            return [self._decoding.prefix]
        source, found = self.store or self.source, []

        def exists(key: bytes) -> bool:
            return _first_key(source, Selection.of_key(key)) is not None

        try:
            if _first_key(source, Selection.of_prefix(resource_prefix("namespaces"))):
                found.append(DEFAULT_PREFIX)
            markers = consistently(lambda: list(_newest(source).keys_ending_in(PREFIX_MARKER)))
            for prefix in sorted(marker.removesuffix(PREFIX_MARKER) for marker in markers):
                if prefix not in found and shows_prefix(prefix + PREFIX_MARKER, found, exists):
                    found.append(prefix)
        except KvshimError:  # older backups, or the keys that are asked for, may be intact
            if source is self.store and DEFAULT_PREFIX not in found:
                raise
        return found

    def _select_name(self, name: Name) -> Target:
        key = make_key(name, self.prefix)
        if name.name:
            return Target(name, Selection.of_key(key), key)
        return Target(name, Selection.of_prefix(key))

    def _select_namespace(self, namespace: str) -> Target:
        name, prefix = Name("", namespace, ""), self.prefix
        if not namespace:
            return Target(name, Selection())
        self.require_one_prefix()
        own = make_key(Name("namespaces", "", namespace), prefix)
        folder = f"/{namespace}/".encode(errors="surrogateescape")

        def accepts(key: bytes) -> bool:
            return key == own or (folder in key and parse_key(key, prefix).namespace == namespace)

        return Target(name, Selection(Selection.of_prefix(prefix + b"/").keys, accepts))

    def _definitions(self) -> Iterator[object]:
        keys = Selection.of_prefix(resource_prefix("customresourcedefinitions", prefix=self.prefix))
        for each in _newest(self.store or self.source).objects(keys):
            yield self.decoder.decode(each.key, each.value).content


def _listed(prefixes: Sequence[bytes]) -> str:
    return ", ".join(prefix.decode(errors="backslashreplace") or "/" for prefix in prefixes)


def _first_key(source: Source, selection: Selection) -> bytes | None:
    entry = consistently(lambda: next(_newest(source).entries(selection), None))
    return None if entry is None else entry.key


def _locate(source: Source, when: When) -> tuple[Source, Reach, Moment]:
    reach = source.reach()
    return source, reach, when.resolve(source) if when.given else reach.newest


def _newest(source: Source) -> State:
    return source.state(source.reach().newest.revision)


def _covers(reach: Reach, since: When) -> bool:
    oldest = reach.oldest
    if since.time_ms is None:
        return oldest.revision <= (since.revision or 1)
    if oldest.time_ms is None:
        return False
    return oldest.time_ms <= since.time_ms
