"""An epoll set with a callback for each descriptor."""

from __future__ import annotations

import select
from collections.abc import Callable

READ, WRITE = select.EPOLLIN, select.EPOLLOUT
HUNG_UP = select.EPOLLHUP | select.EPOLLERR
"""Reported whether or not it was asked for."""


class Poller:
    def __init__(self) -> None:
        self._epoll = select.epoll()
        self._callbacks: dict[int, Callable[[int], None]] = {}
        self._events: dict[int, int] = {}
        self._removed: set[int] = set()

    def add(self, descriptor: int, callback: Callable[[int], None]) -> None:
        self._epoll.register(descriptor, READ)
        self._callbacks[descriptor], self._events[descriptor] = callback, READ

    def wait_for(self, descriptor: int, events: int) -> None:
        if self._events[descriptor] != events:
            self._epoll.modify(descriptor, events)
            self._events[descriptor] = events

    def remove(self, descriptor: int) -> None:
        self._epoll.unregister(descriptor)
        del self._callbacks[descriptor], self._events[descriptor]
        self._removed.add(descriptor)

    def poll(self, timeout_s: float) -> list[tuple[int, int]]:
        self._removed.clear()
        return self._epoll.poll(max(0.0, timeout_s), 32)

    def dispatch(self, ready: list[tuple[int, int]]) -> None:
        for descriptor, events in ready:
            if descriptor not in self._removed:  # its number may have been given to another file since
                self._callbacks[descriptor](events)
