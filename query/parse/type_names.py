"""Parse type names such as `double precision`, `timestamp(3) with time zone` and `int[]`."""

from __future__ import annotations

from query.parse.reader import Reader
from query.parse.tokens import Kind
from query.parse.tree import Expression, Literal, TypeName

INTERVAL_FIELDS = ("year", "month", "day", "hour", "minute", "second")

WITH_VARYING = {"character": "character varying", "char": "character varying", "nchar": "character varying"}


class TypeNames(Reader):
    """Parser for type names."""

    def expression(self) -> Expression:
        """See `expressions.Expressions`, which this is a part of."""
        raise NotImplementedError

    def type_name(self) -> TypeName:
        """With its modifiers, and the brackets of arrays."""
        at = self.next.at
        self.take("setof")
        base = self._base(at)
        dimensions = 0
        if self.take("array"):
            dimensions = 1
            if self.take_mark("["):
                self.integer()
                self.expect_mark("]")
        while self.is_mark("["):
            self.advance()
            if self.next.kind is Kind.INTEGER:
                self.advance()
            self.expect_mark("]")
            dimensions += 1
        return TypeName(base.name, base.modifiers, dimensions, at, base.fields) if dimensions else base

    def _base(self, at: int) -> TypeName:
        if self.next.kind is not Kind.WORD:
            return TypeName(self._qualified(), self._modifiers(), 0, at)
        word = self.next.text
        if word in ("timestamp", "time"):
            return self._moment(at)
        if word == "interval":
            self.advance()
            modifiers = self._modifiers()
            fields, seconds = self.interval_fields()
            return TypeName(("interval",), modifiers or seconds, 0, at, fields)
        if self.take("double", "precision"):
            return TypeName(("double precision",), (), 0, at)
        if word in WITH_VARYING or word == "national":
            self.take("national")
            word = self.advance().text
            name = WITH_VARYING.get(word, "character varying") if self.take("varying") else "character"
            return TypeName((name,), self._modifiers(), 0, at)
        if self.take("bit"):
            name = "bit varying" if self.take("varying") else "bit"
            return TypeName((name,), self._modifiers(), 0, at)
        return TypeName(self._qualified(), self._modifiers(), 0, at)

    def _qualified(self) -> tuple[str, ...]:
        found = [self.type_word()]
        while self.take_mark("."):
            found.append(self.label())
        return tuple(found)

    def type_word(self) -> str:
        """A type's name may be a word that a column's cannot."""
        if self.next.kind is Kind.WORD and self.next.text in ("authorization", "verbose", "collation"):
            return self.advance().text
        return self.name()

    def _moment(self, at: int) -> TypeName:
        name = self.advance().text
        modifiers = self._modifiers()
        if self.take("with", "time", "zone"):
            name += " with time zone"
        elif self.take("without", "time", "zone"):
            pass
        return TypeName((name,), modifiers, 0, at)

    def _modifiers(self) -> tuple[Expression, ...]:
        if not self.is_mark("("):
            return ()
        return self.in_brackets(lambda: self.listed(self.expression))

    def interval_fields(self) -> tuple[str, tuple[Expression, ...]]:
        """`day to second(3)`: the fields, and the precision of seconds."""
        first = self.one_of(*INTERVAL_FIELDS)
        if not first:
            return "", ()
        last = first
        if self.take("to"):
            last = self.one_of(*INTERVAL_FIELDS)
            if not last:
                self.refuse()
        seconds: tuple[Expression, ...] = ()
        if last == "second" and self.is_mark("("):
            at = self.next.at
            seconds = (Literal("integer", str(self.in_brackets(self.integer)), at),)
        return (first if last == first else f"{first} to {last}"), seconds
