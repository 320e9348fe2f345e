"""A SQL process whose sessions know five commands, for tests of the code around sessions.

Run it as `python -m … CHANNEL LIFELINE …`.

    one            returns a row that holds 1
    objects        reads the number of objects in the catalog from the tables
    numbers        gets object ids from the node, which proposes an entry
    busy           holds the interpreter for years
    large          allocates 4 GiB of memory
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from itertools import count
from math import inf

import trio

from mesh.dataclass import dataclass
from query.access import Access
from query.backend import Notice, TransactionStatus
from query.context.settings import DEFAULT_SETTINGS
from query.errors import SqlError
from query.pgwire.limits import WireLimits
from query.pgwire.server import MakeSession
from query.prepared import Execution, Prepared, ResultColumn, Row
from query.process import main
from query.store.entries import SQL, Reserve
from query.types import TEXT, Value
from query.worker.client import Worker


@dataclass(frozen=True, slots=True)
class Word:
    text: str
    parameter_types: tuple[int, ...] = ()
    columns: tuple[ResultColumn, ...] | None = (ResultColumn("found", TEXT),)
    is_binary: bool = False


class Found:
    """See `Execution`: one row."""

    columns = Word("").columns
    copy = None
    tag = ""

    def __init__(self, value: str) -> None:
        self._rows: list[Row] = [(value,)]

    async def fetch(self, limit: int) -> Sequence[Row]:
        rows, self._rows = self._rows[:limit], self._rows[limit:]
        self.tag = "SELECT 1"
        return rows

    def close(self) -> None:
        pass


NUMBERS = count(1)


class FewWords:
    """See `query.backend.Session`."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self.process_number = next(NUMBERS)
        self.standing = TransactionStatus.IDLE
        self.settings = DEFAULT_SETTINGS
        self.statements: dict[str, Prepared] = {}
        self.cursors: dict[str, Execution] = {}

    async def split(self, script: str) -> Sequence[str]:
        return script.split(";")

    async def prepare(self, text: str, parameter_types: Sequence[int]) -> Word:
        return Word(text)

    async def execute(self, prepared: Word, parameters: Sequence[Value], *, is_last: bool = False) -> Found:
        match prepared.text:
            case "one":
                return Found("1")
            case "objects":
                await self._access.read_barrier(deadline=trio.current_time() + 60)
                with closing(self._access.connect()) as connection:
                    return Found(str(connection.execute("SELECT count(*) FROM objects").fetchall()[0][0]))
            case "numbers":
                entry = SQL.encode(Reserve(0, 1))
                return Found(await self._access.propose(entry, deadline=trio.current_time() + 60))
            case "large":
                return Found(str(len(bytearray(4 << 30))))
            case "busy":
                re.match("(a+)+$", "a" * 64 + "b")
        raise SqlError("42601", f'syntax error at or near "{prepared.text}"')

    async def finish(self) -> None:
        pass

    def fail(self) -> None:
        pass

    def take_notices(self) -> Sequence[Notice]:
        return ()

    def statement_s_max(self) -> float:
        return inf

    def idle_behind(self) -> int | None:
        return None

    def set_confirmed(self, is_confirmed: bool) -> None:
        assert not is_confirmed, "this session has no fast path"

    def idle_s_max(self) -> float:
        return inf

    def take_reports(self) -> Sequence[tuple[str, str]]:
        return ()

    def end_by(self, end: Callable[[SqlError | None], None]) -> None:
        """Nobody ends it."""

    def is_old(self, prepared: Prepared) -> bool:
        return False

    async def parsed(self, prepared: Prepared, *, is_kept: bool) -> Prepared:
        return prepared

    async def renew(self, prepared: Prepared) -> None:
        """There is no catalog that could change."""

    def as_cursor(self, name: str, prepared: Prepared, rows: Execution) -> Execution | None:
        return None

    def close_cursor(self, name: str) -> None:
        """There is none."""

    def may_end(self, prepared: Prepared) -> bool:
        return False

    def cancel(self) -> None:
        pass

    async def close(self) -> None:
        pass


def sessions_of(access: Access, _worker: Worker, _limits: WireLimits) -> MakeSession:
    async def begin(user: str, database: str, options: Mapping[str, str]) -> FewWords:
        return FewWords(access)

    return begin


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:], sessions_of))
