"""Options of the C library's heap. Where it has none, they are ignored."""

import ctypes

_M_TRIM_THRESHOLD = -1  # malloc.h
_M_MMAP_THRESHOLD = -3
_M_ARENA_MAX = -8

_LIBC = ctypes.CDLL(None)
"""Loaded once: each `CDLL` defines a class, which only the garbage collector frees."""


def share_one_heap() -> None:
    """Make all threads use one heap. Call it before they start: glibc would give each its own.

    Those heaps fill slowly, as each thread meets its largest request, and never shrink. Threads
    that wait for the interpreter's lock gain little from them.
    """
    _set_malloc_option(_M_ARENA_MAX, 1)


def return_large_blocks(size: int) -> None:
    """Return freed blocks of at least `size` bytes to the system."""
    _set_malloc_option(_M_MMAP_THRESHOLD, size)
    _set_malloc_option(_M_TRIM_THRESHOLD, size)


def trim_heap() -> None:
    """Return all free pages of the heap to the system. `free` returns only those at its end."""
    malloc_trim = getattr(_LIBC, "malloc_trim", None)
    if malloc_trim is not None:
        malloc_trim(ctypes.c_size_t(0))


def _set_malloc_option(option: int, value: int) -> None:
    mallopt = getattr(_LIBC, "mallopt", None)
    if mallopt is not None:  # not every C library has it
        mallopt(option, value)
