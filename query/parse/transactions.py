"""Parse BEGIN, COMMIT, ROLLBACK and savepoint commands.

Source: PostgreSQL 15, `gram.y` (TransactionStmt).
"""

from __future__ import annotations

from query.errors import unsupported
from query.parse.altering import Altering
from query.parse.command_tree import (
    Begin,
    Command,
    Commit,
    Modes,
    Release,
    Rollback,
    RollbackTo,
    Savepoint,
)


class Transactions(Altering):
    """Parser for transaction control statements."""

    def transaction(self) -> Command:
        at = self.next.at
        word = self.advance().text
        if word == "start":
            self.expect("transaction")
            return Begin(self.modes() or Modes(), at, True)
        if word == "savepoint":
            return Savepoint(self.name(), at)
        if word == "release":
            self.take("savepoint")
            return Release(self.name(), at)
        if self.is_word("prepared"):
            raise unsupported(f"{word.upper()} PREPARED", position=at + 1)
        self.one_of("work", "transaction")
        if word == "begin":
            return Begin(self.modes() or Modes(), at)
        if word == "rollback" and self.take("to"):
            self.take("savepoint")
            return RollbackTo(self.name(), at)
        chain = False
        if self.take("and"):
            chain = not self.take("no")
            self.expect("chain")
        return Commit(chain, at) if word in ("commit", "end") else Rollback(chain, at)
