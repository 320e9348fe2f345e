"""The superuser's SQL session in which a backup or a point of the history is made or restored."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from daemon.config.home import Home
from daemon.sql.dump import dumping
from daemon.sql.dump.dumped_objects import Row
from daemon.sql.sql_session import SqlSession
from mesh.errors import FailedError, FreecloudError

OWNER = "freecloud"

SETTINGS = f"""\
SET ROLE NONE; {dumping.SETTINGS}
SET TimeZone = 'UTC'; SET bytea_output = hex; SET idle_session_timeout = 0; SET check_function_bodies = off;
SET default_transaction_read_only = off; SET default_transaction_isolation = 'read committed';
SET session_replication_role = origin; SET freecloud.read_level = strong; SET freecloud.default_sharding = off;"""
"""Overrides whatever ALTER ROLE has set for the superuser, or a user's function for the session."""

NO_EFFECT = ("40001", "40P01", "53400", "57P03")
"""A conflict, a full buffer of the sharded tables, or no leader. The transaction can be repeated."""

LOST_SNAPSHOT = ("40001", "57P03")
"""The holders of a sharded table have moved on, or a leader or holder was absent."""

NO_DATABASE = "3D000"
BUSY = "writers changed more sharded rows than the buffer holds while they were read; try again at a quieter time"

RETRY_S = 120.0
RETRY_PAUSE_S = 0.5
BLOCK_BYTES = 64 * 1024


class Session:
    def __init__(self, home: Path, database: str = OWNER) -> None:
        self._session = SqlSession(Home(home).sql_socket, OWNER, database)
        try:
            self.run(SETTINGS)
        except BaseException:
            self.close()
            raise

    def rows(self, text: str) -> Iterator[Row]:
        return self._session.rows(text)

    def run(self, text: str, copied: bytes | None = None) -> None:
        """Run statements. `copied` is the input of a COPY among them."""
        blocks = (
            None if copied is None else (copied[at : at + BLOCK_BYTES] for at in range(0, len(copied), BLOCK_BYTES))
        )
        failure = None
        try:
            for said in self._session.ask(text, blocks):
                if isinstance(said, FreecloudError):
                    failure = failure or said
        except FreecloudError as lost:
            raise failure or lost from None
        if failure is not None:
            raise failure

    def commit(self, statements: Iterable[str]) -> None:
        """Run statements in one transaction."""
        script = ["BEGIN", *statements, "COMMIT"]
        self._retry(lambda: self._run_all(script))

    def alone(self, before: str, text: str, copied: bytes | None = None) -> None:
        """Run one statement that may call a user's code, after the settings `before`, and undo its settings."""

        def attempt() -> None:
            self.run(f"{SETTINGS} {before}")
            self.run(text, copied)

        try:
            self._retry(attempt)
        except FreecloudError as error:
            if sqlstate(error) and not sqlstate(error).startswith(("08", "57P")):
                self.run(SETTINGS)
            raise
        self.run(SETTINGS)

    def close(self) -> None:
        self._session.close()

    def _run_all(self, script: Sequence[str]) -> None:
        for text in script:
            self.run(text)

    def _retry(self, attempt: Callable[[], None]) -> None:
        deadline = None
        while True:
            try:
                return attempt()
            except FreecloudError as error:
                if self._session.standing == "E":
                    self.run("ROLLBACK")
                deadline = deadline or time.monotonic() + RETRY_S
                if sqlstate(error) not in NO_EFFECT or time.monotonic() > deadline:
                    raise
            time.sleep(RETRY_PAUSE_S)


class Transaction(Session):
    """A session that does all its work in one transaction. What a `Session` commits becomes a savepoint here."""

    def __init__(self, home: Path, database: str = OWNER) -> None:
        super().__init__(home, database)
        self.run("BEGIN")

    def commit(self, statements: Iterable[str]) -> None:
        script = [*statements, "SET ROLE NONE"]  # SET LOCAL outlasts a savepoint
        self._retry(lambda: self._run_all(script))

    def _retry(self, attempt: Callable[[], None]) -> None:
        self.run("SAVEPOINT attempt")
        try:
            attempt()
        except FreecloudError:
            if self._session.standing == "E":
                self.run("ROLLBACK TO attempt; RELEASE attempt")
            raise
        self.run("RELEASE attempt")


def sqlstate(error: FreecloudError) -> str:
    """Return the SQLSTATE, or "" if the error is not the database's."""
    return str(getattr(error, "sqlstate", ""))


@contextmanager
def explained(what: str, hints: Mapping[str, str] | None = None) -> Iterator[None]:
    """Name the operation in an error of the database. `hints` replaces the hint, by SQLSTATE."""
    try:
        yield
    except FreecloudError as error:
        if not (code := sqlstate(error)):
            raise
        hint = (hints or {}).get(code, error.hint)
        raise FailedError(what, why=f"{error.what} (SQLSTATE {code})", hint=hint) from error
