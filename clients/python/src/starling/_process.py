"""A clock that survives suspend, state that survives fork, and the limits of the process."""

import functools
import os
import sys
import threading
import time
import weakref
from abc import ABC, abstractmethod
from typing import Callable

# Leases and request IDs age while the machine is suspended, but time.monotonic stops on these systems.
now: Callable[[], float] = time.monotonic
if sys.platform == "linux":
    now = functools.partial(time.clock_gettime, time.CLOCK_BOOTTIME)
elif sys.platform == "darwin":
    now = functools.partial(time.clock_gettime, time.CLOCK_MONOTONIC)


def open_files_limit() -> int:
    """Return how many files and sockets the process may have open."""
    if sys.platform != "win32":
        import resource
        if (limit := resource.getrlimit(resource.RLIMIT_NOFILE)[0]) > 0:
            return limit
    return sys.maxsize


Process = tuple[int, int]
_forks = 0


def this_process() -> Process:
    """Return a value that differs after a fork.

    It needs the process ID, because servers such as uWSGI fork without running Python's fork handlers.
    It needs the handler's count, because a process can have the same ID as one of its ancestors.
    """
    return os.getpid(), _forks


class PerProcess(ABC):
    """An object with sockets or identities that a forked child must not inherit.

    Before using that state, call `_claim` or take `_lock`. Both replace it if it belongs to another
    process. The lock is reentrant, because a signal handler or a finalizer can interrupt its holder.
    """

    def __init__(self) -> None:
        self._owner: Process | None = None
        # Each process has its own lock, because a thread that held one at the fork never releases it.
        self._locks: dict[Process, threading.RLock] = {}
        self._take_ownership()
        _instances.add(self)

    @abstractmethod
    def _reset(self) -> None:
        """Create that state. This runs once in each process, under the lock."""

    def _claim(self) -> None:
        if self._owner != this_process():
            self._take_ownership()

    @property
    def _lock(self) -> "threading.RLock":
        self._claim()
        return self._locks[this_process()]

    def _take_ownership(self) -> None:
        process = this_process()
        # A child may have several threads by now. They agree on the lock, because setdefault is atomic.
        with self._locks.setdefault(process, threading.RLock()):
            if self._owner != process:
                self._reset()
                self._owner = process


_instances: weakref.WeakSet[PerProcess] = weakref.WeakSet()


def _after_fork() -> None:
    global _forks
    _forks += 1
    # Close the inherited sockets now, before a daemon closes their descriptors and reuses the numbers.
    for instance in list(_instances):
        instance._take_ownership()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
