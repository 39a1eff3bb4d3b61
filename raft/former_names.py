"""Keeps the names of earlier releases working after a field or a parameter was renamed."""

from collections.abc import Callable
from functools import wraps
from operator import attrgetter


def either_name[T](name: str, present: T | None, former: T | None) -> T:
    """The value of a required argument, which may have been passed by its former name."""
    value = former if present is None else present
    if value is None:
        raise TypeError(f"missing required argument: {name!r}")
    return value


def former_fields[T](**present_names: str) -> Callable[[type[T]], type[T]]:
    """Let a dataclass take and show fields by their former names too. Not for compiled classes.

    If a field is passed by both names, the former wins: `dataclasses.replace` adds the present one.
    """

    def decorate(cls: type[T]) -> type[T]:
        init: Callable[..., None] = cls.__init__

        @wraps(init)
        def init_with_former_names(self: T, *values: object, **fields: object) -> None:
            for former in present_names.keys() & fields.keys():
                fields[present_names[former]] = fields.pop(former)
            init(self, *values, **fields)

        cls.__init__ = init_with_former_names  # type: ignore[method-assign,assignment]
        for former, present in present_names.items():
            setattr(cls, former, property(attrgetter(present)))
        return cls

    return decorate
