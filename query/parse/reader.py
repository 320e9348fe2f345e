"""The token cursor that is the base class of all SQL parser classes."""

from __future__ import annotations

from collections.abc import Callable
from typing import NoReturn

from query.context import interrupts
from query.errors import SqlError, too_deep
from query.parse.tokens import Kind, Token
from query.parse.words import OF_FUNCTIONS, RESERVED

DEPTH_MAX = 300
"""Of brackets within brackets: beyond it PostgreSQL says 54001, and Python would run out of its own stack."""


class Reader:
    """A cursor over a list of tokens.

    Args:
        text: The SQL script.
        tokens: The script's tokens, including the end-of-input token.
    """

    def __init__(self, text: str, tokens: list[Token]) -> None:
        self.text = text
        self._tokens = tokens
        self._place = 0
        self._depth = 0
        self.next = tokens[0]
        """The token that is not read yet."""

    def ahead(self, count: int = 1) -> Token:
        """The token so many behind the next one."""
        return self._tokens[min(self._place + count, len(self._tokens) - 1)]

    def advance(self) -> Token:
        """Read the next one."""
        interrupts.check()
        token = self.next
        if self._place + 1 < len(self._tokens):
            self._place += 1
        self.next = self._tokens[self._place]
        return token

    @property
    def place(self) -> int:
        """To come back to."""
        return self._place

    def back_to(self, place: int) -> None:
        """Have read nothing from there on."""
        self._place = place
        self.next = self._tokens[place]

    def is_at_end(self) -> bool:
        return self.next.kind is Kind.END

    def is_word(self, *words: str) -> bool:
        """Whether these words come next, in this order."""
        if self.next.kind is not Kind.WORD or self.next.text != words[0]:
            return False
        return all(
            (token := self.ahead(place)).kind is Kind.WORD and token.text == word
            for place, word in enumerate(words[1:], 1)
        )

    def take(self, *words: str) -> bool:
        """Read these words if they come next."""
        if not self.is_word(*words):
            return False
        for _ in words:
            self.advance()
        return True

    def one_of(self, *words: str) -> str:
        """Read one of these words if it comes next; "" if none does."""
        if self.next.kind is Kind.WORD and self.next.text in words:
            return self.advance().text
        return ""

    def expect(self, *words: str) -> None:
        for word in words:
            if not self.take(word):
                self.refuse()

    def is_mark(self, mark: str) -> bool:
        return self.next.text == mark and self.next.kind in (Kind.MARK, Kind.OPERATOR)

    def take_mark(self, mark: str) -> bool:
        if not self.is_mark(mark):
            return False
        self.advance()
        return True

    def expect_mark(self, mark: str) -> None:
        if not self.take_mark(mark):
            self.refuse()

    def name(self) -> str:
        """Of a column, a table and such."""
        if self.next.kind is Kind.NAME or (
            self.next.kind is Kind.WORD and self.next.text not in RESERVED and self.next.text not in OF_FUNCTIONS
        ):
            return self.advance().text
        return self.refuse()

    def label(self) -> str:
        """A name where no keyword can stand: behind a dot, or AS."""
        if self.next.kind in (Kind.NAME, Kind.WORD):
            return self.advance().text
        return self.refuse()

    def names(self) -> tuple[str, ...]:
        """A name with what it stands in: `schema.table`."""
        found = [self.name()]
        while self.take_mark("."):
            found.append(self.label())
        return tuple(found)

    def string(self) -> str:
        if self.next.kind is not Kind.STRING:
            self.refuse()
        return self.advance().text

    def integer(self) -> int:
        """With its sign."""
        sign = -1 if self.take_mark("-") else 1
        self.take_mark("+")
        if self.next.kind is not Kind.INTEGER:
            self.refuse()
        return sign * int(self.advance().text)

    def listed[T](self, read: Callable[[], T]) -> tuple[T, ...]:
        """One or more, with commas."""
        found = [read()]
        while self.take_mark(","):
            found.append(read())
        return tuple(found)

    def in_brackets[T](self, read: Callable[[], T]) -> T:
        self.expect_mark("(")
        found = read()
        self.expect_mark(")")
        return found

    def deeper[T](self, read: Callable[[], T]) -> T:
        """What may hold itself again and again."""
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise too_deep()
        try:
            return read()
        finally:
            self._depth -= 1

    def refuse(self, token: Token | None = None) -> NoReturn:
        """Raises 42601 as PostgreSQL words it."""
        token = token or self.next
        if token.kind is Kind.END:
            raise SqlError("42601", "syntax error at end of input", position=token.at + 1)
        near = self.text[token.at : token.end]
        raise SqlError("42601", f'syntax error at or near "{near}"', position=token.at + 1)
