"""Normalize date and time literals in stored expressions, so that TimeZone and DateStyle cannot change them.

Similarly, enum labels are stored by oid because they can be renamed, and calls of user-defined functions are
schema-qualified.
"""

from __future__ import annotations

from dataclasses import replace

from query.bind.coercions import TIMES
from query.bind.context import Context
from query.bind.enum_constants import stored_constant
from query.bind.queries import Binder
from query.bind.scope import Scope
from query.bound.bound import Bound, Constant
from query.parse import tree
from query.types import ELEMENT_OF, enum_of
from query.values.codecs import codec_of


class LiteralNormalizer(Binder):
    """Rewrites the date, time and enum literals of an expression, so that its stored text keeps its meaning.

    It finds them by binding the expression. They are keyed by `id()`, so the caller must keep the syntax tree alive.
    """

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._strings: dict[int, tuple[Bound, tree.Literal]] = {}  # by what each is before it has a type
        self._texts: dict[int, set[str]] = {}

    def bind(self, found: tree.Expression, scope: Scope) -> Bound:
        value = super().bind(found, scope)
        if isinstance(found, tree.Literal) and found.kind == "string":
            self._strings[id(value)] = value, found
        return value

    def _read(self, value: Constant, target: int, typmod: int) -> Bound:
        read = super()._read(value, target, typmod)
        if id(value) in self._strings:
            literal = self._strings[id(value)][1]
            text = literal.text
            if ELEMENT_OF.get(target, target) in TIMES and isinstance(read, Constant) and read.value is not None:
                # Not in UTC: the column beside it may be given a type without zone later.
                text = codec_of(target).write_text(read.value, -1, replace(self.context.settings, date_style="ISO"))
            elif enum_of(target) and isinstance(read, Constant) and read.value is not None:
                text = stored_constant(self.context, target, read.value)
            self._texts.setdefault(id(literal), set()).add(text)
        return read

    def fixed(self, node: object) -> object:
        """For `rewriting.rewritten`. A string that is read in several ways stays."""
        if isinstance(node, tree.Call) and (schema := self.context.called.get((node.at, node.name))):
            return replace(node, name=(schema, node.name[-1]))
        texts = self._texts.get(id(node), ())
        return replace(node, text=min(texts)) if isinstance(node, tree.Literal) and len(texts) == 1 else node
