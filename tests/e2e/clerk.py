"""Clients that change the ledger all the time and keep books: what was answered has to be there, on every node.

Each clerk has names of its own, which it sets and removes as secrets, one change after the other and each through
another node. A change without an answer is in doubt: its name rests until nobody can be working on it any more, and is
then taken as the nodes have it.

A secret's value cannot be read, so the counter is in the name: each is set once and removed once. No later change can
hide a lost one: a name whose setting was lost cannot be removed, and one whose removal was lost stays for ever.
"""

from __future__ import annotations

import itertools
import random
import threading
import time
from collections.abc import Sequence

from mesh.errors import FreecloudError, MissingError, NoQuorumError
from tests.e2e.at_work import AtWork
from tests.e2e.cluster import Daemon

NAMES = 20
PAUSE_S = 0.2
DOUBT_S = 60.0
"""Longer than a daemon works on a change for anybody, though it was stopped meanwhile."""


class Clerk(AtWork):
    """One such client, in a thread of its own from entering to leaving.

    Args:
        number: Its own, part of its names.
    """

    def __init__(self, number: int, nodes: Sequence[Daemon]) -> None:
        self._nodes = nodes
        self._rng = random.Random(number)
        self._prefix = f"clerk{number}_"
        self._unused = (f"{self._prefix}{count}" for count in itertools.count())
        self._there = dict.fromkeys(itertools.islice(self._unused, NAMES), False)
        self._lost: list[str] = []  # found out at work, and not told yet
        self._doubts: dict[str, float] = {}  # since when
        self._desk = threading.Lock()
        super().__init__(f"clerk {number}", PAUSE_S)
        self.changes = 0
        self.refused = 0

    def rest(self) -> None:
        """Finish the change under way, and begin no other until `go_on`."""
        self._desk.acquire()

    def go_on(self) -> None:
        self._desk.release()

    def missing(self, nodes: Sequence[Daemon]) -> list[str]:
        """What the books and these nodes disagree about, while everybody rests."""
        seen = {node.name: {each["name"] for each in node.client.get("/v1/secrets")["secrets"]} for node in nodes}
        found, self._lost = self._lost, []
        past = {name for names in seen.values() for name in names if name.startswith(self._prefix)} - set(self._there)
        for name, is_there in (self._there | dict.fromkeys(sorted(past), False)).items():
            having = [node for node, names in seen.items() if name in names]
            if name not in self._doubts:
                expected = len(nodes) if is_there else 0
                if len(having) != expected:
                    found.append(f"{name} should be {'there' if is_there else 'gone'}, and {having} have it")
            elif time.monotonic() - self._doubts[name] > DOUBT_S:
                self._book(name, is_there=bool(having))
                del self._doubts[name]
                if len(having) not in (0, len(nodes)):
                    found.append(f"of {name} only {having} know")
        return found

    def work(self) -> None:
        with self._desk:
            sure = [name for name in self._there if name not in self._doubts]
            if sure:
                self._change(self._rng.choice(sure), self._rng.choice(self._nodes))

    def _change(self, name: str, node: Daemon) -> None:
        removes = self._there[name]
        method, body = ("DELETE", None) if removes else ("PUT", {"value": name})
        try:
            node.client.call(method, f"/v1/secrets/{name}", body=body)
        except NoQuorumError:
            self.refused += 1  # which says that nothing happened
        except FreecloudError as error:
            if removes and isinstance(error, MissingError) and name in error.what:
                self._lost.append(f"{name} was set, and {node.name} says: {error.what}")
                self._book(name, is_there=False)
            else:
                self._doubts[name] = time.monotonic()
        else:
            self._book(name, is_there=not removes)
            self.changes += 1

    def _book(self, name: str, *, is_there: bool) -> None:
        """A name that is gone gives its place to a new one."""
        if is_there:
            self._there[name] = True
        else:
            del self._there[name]
            self._there[next(self._unused)] = False
