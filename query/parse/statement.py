"""The parser's entry points, which turn SQL text into syntax trees."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from itertools import islice

from query.errors import SqlError, unsupported
from query.limits import Limit
from query.parse.command_tree import Command
from query.parse.commands import Commands
from query.parse.definition_tree import CreateTableAs, Definition
from query.parse.routine_tree import Do
from query.parse.tokens import Kind, Token, each_token, tokens_of
from query.parse.tree import Delete, Expression, Insert, Query, Select, Update

Statement = Query | Insert | Update | Delete | Definition | Command | Do

TOKENS_MAX = 250_000
"""Of one statement; it takes Python ten seconds to understand them. A text between quotes is one."""

VALUES_TOKENS_MAX = 1 << 20
"""Of one with VALUES, which is mostly commas and constants: any mebibyte of them passes, in some 200 MB."""

NOT_HERE = ("call", "import", "load", "security")
"""Statements that this database has not."""


class Statements(Commands):
    """The complete SQL parser, which dispatches on each statement's first keyword."""

    def statement(self) -> Statement:
        read = self._reader(self.next.text) if self.next.kind is Kind.WORD else None
        return read() if read is not None else _made_into_table(self.query_or_change())

    def _reader(self, word: str) -> Callable[[], Statement] | None:
        """Who reads statements that begin with this word; None: they are queries, or none at all."""
        if word in NOT_HERE:
            raise unsupported(word.upper(), position=self.next.at + 1)
        if word in ("begin", "start", "commit", "end", "rollback", "abort", "savepoint", "release"):
            return self.transaction
        if word in ("analyze", "analyse", "vacuum", "reindex", "cluster", "checkpoint"):
            return self.maintain
        return {
            "create": self.create,
            "do": self.do,
            "refresh": self.refresh,
            "alter": self.alter,
            "drop": self.drop,
            "truncate": self.truncate,
            "comment": self.comment,
            "grant": self.grant,
            "revoke": self.grant,
            "reassign": self.owned,
            "set": self.set,
            "reset": self.reset,
            "show": self.show,
            "prepare": self.prepare,
            "execute": self.execute,
            "deallocate": self.deallocate,
            "declare": self.declare,
            "fetch": self.fetch,
            "move": self.fetch,
            "close": self.close,
            "copy": self.copy,
            "explain": self.explain,
            "discard": self.discard,
            "lock": self.lock,
            "listen": self.signal,
            "unlisten": self.signal,
            "notify": self.signal,
        }.get(word)


def _made_into_table(found: Query | Insert | Update | Delete) -> Statement:
    """SELECT … INTO is CREATE TABLE AS, written otherwise."""
    if not isinstance(found, Query) or not isinstance(found.body, Select) or not found.body.into:
        return found
    query = replace(found, body=replace(found.body, into=()))
    return CreateTableAs(found.body.into, (), query, with_data=True, at=found.at)


def parse(text: str) -> Statement | None:
    """One statement; None if there is nothing but blanks and comments.

    Raises:
        SqlError: 42601 with its place, or 0A000 for what this database cannot do.
    """
    reader = Statements(text, _bounded_tokens(text))
    if _is_over(reader):
        return None
    found = reader.statement()
    return found if _is_over(reader) else reader.refuse()


def _bounded_tokens(text: str) -> list[Token]:
    """Those of a statement; raises 54001 at the first one too many."""
    coming, count_max = each_token(text), TOKENS_MAX
    tokens = list(islice(coming, count_max + 1))  # its end is one, too
    if tokens[-1].kind is not Kind.END and any(each.text == "values" and each.kind is Kind.WORD for each in tokens):
        count_max = VALUES_TOKENS_MAX
        tokens += islice(coming, count_max - TOKENS_MAX)
    if tokens[-1].kind is not Kind.END:
        raise SqlError("54001", f"statement has more than {count_max} tokens", hint=Limit.TEXT.hint)
    return tokens


def _is_over(reader: Statements) -> bool:
    while reader.take_mark(";"):
        pass
    return reader.is_at_end()


def parse_expression(text: str) -> Expression:
    """An expression alone, such as the default of a column."""
    reader = Statements(text, tokens_of(text))
    found = reader.expression()
    return found if reader.is_at_end() else reader.refuse()


def split(script: str) -> list[str]:
    """The statements of a simple query, without the semicolons; what is not understood comes with the rest."""
    found, start = [], 0
    last = 0
    for token in each_token(script):
        if (token.text == ";" and token.kind is Kind.MARK) or token.kind is Kind.END:
            if last > start:
                found.append(script[start:last])
            start = token.end
        last = token.end
    return found


def is_one(script: str) -> bool:
    """Whether there is certainly one statement in it, and nothing else: no sign of another, nor of a comment."""
    text = script.rstrip()
    return bool(text) and text.find(";", 0, -1) < 0 and "--" not in text and "/*" not in text
