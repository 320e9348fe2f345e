"""Values of sequences are fetched for all who wait, and more of them where they are soon gone."""

from __future__ import annotations

from collections.abc import Callable

import apsw
import pytest
import trio

from mesh.errors import FreecloudError
from query.catalog.catalog import Catalog
from query.execution.sequence.cache import AT_ONCE, NoValueLeft, SequenceValues
from query.spill.files import Spill
from query.store.entries import SQL, Reserve

CATALOG = Catalog({}, 1)


class Counter:
    """A node that knows sequences alone."""

    def __init__(self) -> None:
        self.asked: list[int] = []
        self.soon: list[tuple[bytes, Callable[[str | FreecloudError], None]]] = []

    @property
    def spill(self) -> Spill:
        raise AssertionError("nobody reads here")

    def connect(self) -> apsw.Connection:
        raise AssertionError("nobody reads here")

    def is_newest(self) -> bool:
        raise AssertionError("nobody reads here")

    async def read_barrier(self, *, deadline: float) -> None:
        raise AssertionError("nobody reads here")

    async def age(self, *, deadline: float, is_proven: bool = False) -> float:
        raise AssertionError("nobody reads here")

    def propose_soon(
        self, entry: bytes, *, deadline: float, tell: Callable[[str | FreecloudError], None], is_blind: bool = False
    ) -> bool:
        self.soon.append((entry, tell))
        return True

    async def propose(self, entry: bytes, *, deadline: float, takes_long: bool = False) -> str:
        await trio.sleep(0.01)
        first = sum(self.asked) + 1
        self.asked.append(SQL.decode(entry, Reserve).count)
        return f"{first} {sum(self.asked)}"


@pytest.mark.autojump
async def test_who_waits_for_values_gets_those_that_another_one_has_fetched() -> None:
    node = Counter()
    values = SequenceValues(node)
    async with trio.open_nursery() as nursery:
        for _ in range(AT_ONCE):
            nursery.start_soon(values.fetch, 1, CATALOG, 0)
    assert node.asked == [AT_ONCE]


@pytest.mark.autojump
async def test_more_are_fetched_at_a_time_while_they_do_not_last() -> None:
    node = Counter()
    values = SequenceValues(node)
    for pause in (0, 0, 0, 10):
        await trio.sleep(pause)
        await values.fetch(1, CATALOG, 0)
        with pytest.raises(NoValueLeft):
            while True:
                values.take(1)
    assert node.asked == [AT_ONCE, 4 * AT_ONCE, 16 * AT_ONCE, AT_ONCE]


@pytest.mark.autojump
async def test_more_come_before_there_is_none_left() -> None:
    node = Counter()
    values = SequenceValues(node)
    await values.fetch(1, CATALOG, 0)
    for _ in range(AT_ONCE):
        assert values.take(1)[1]
        values.look_ahead(1, CATALOG)
    ((entry, tell),) = node.soon
    first, count = AT_ONCE + 1, SQL.decode(entry, Reserve).count
    tell(f"{first} {first + count - 1}")
    assert [values.take(1)[1] for _ in range(count)] == list(range(first, first + count))


@pytest.mark.autojump
async def test_values_of_before_a_setval_are_not_given_out_behind_it() -> None:
    node = Counter()
    values = SequenceValues(node)
    await values.fetch(1, CATALOG, 0)
    for _ in range(AT_ONCE):
        assert values.take(1)[1]
        values.look_ahead(1, CATALOG)
    values.forget(1)
    node.soon[0][1]("33 64")
    with pytest.raises(NoValueLeft):
        values.take(1)
