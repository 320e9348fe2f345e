"""Deparse expressions in PostgreSQL's normalized form: BETWEEN as two comparisons, and IN as ANY of an array.

Source: PostgreSQL 15, `parse_expr.c`; `ruleutils.c` (get_rule_expr, get_sublink_expr).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial, reduce

from query.bind.extension_calls import operator_called
from query.bound.bound import Constant
from query.bound.volatile import is_volatile
from query.errors import unsupported
from query.parse import tree
from query.parse.rewriting import nodes
from query.parse.written import quoted
from query.resolution.casts import select_common_type
from query.resolution.operators import find_operator
from query.resolution.types import array_of, type_of
from query.spelling.extension_names import operator_name
from query.spelling.terms import Kind, Term, Terms, listed
from query.types import BOOL, INT4, JSONB, RECORD, TEXT, UNKNOWN


class Expressions(Terms):
    """Deparses expressions. Subclasses handle column names, function calls and subqueries."""

    def column(self, found: tree.Name) -> Term:
        raise NotImplementedError

    def is_own(self, found: tree.Name) -> bool:
        """Whether a column is of the present query, and not of one around or within it."""
        raise NotImplementedError

    def call(self, found: tree.Call) -> Term:
        raise NotImplementedError

    def query(self, found: tree.Query, *, is_named: bool) -> str:
        raise NotImplementedError

    def condition(self, found: tree.Expression) -> str:
        return self.typed(self.term(found), BOOL).text

    def term(self, found: tree.Expression) -> Term:
        match found:
            case tree.Name():
                return self.column(found)
            case tree.Literal() if isinstance(value := self.meanings.value(found), Constant):
                return self.constant(value)
            case tree.Call():
                return self.call(found)
            case tree.Cast():
                return self._cast(found.operand, *self.meanings.type_named(found.type))
            case tree.Operation() if found.left is not None:
                return self._compared(found.operator, found.left, found.right)
            case tree.Operation():
                return self.operation(found.operator, None, self.term(found.right))
            case tree.Logic():
                return self.logic(found.operator.upper(), *map(self.term, _chain(found)))
            case tree.Test():
                return self._test(found.operand, found.what, negated=found.negated)
            case tree.Distinct():
                return self._distinct(found)
            case tree.Between():
                return self._between(found)
        return self._composed(found)

    def _composed(self, found: tree.Expression) -> Term:
        value = self.meanings.value(found)
        match found:
            case tree.Within():
                return self._within(found)
            case tree.Quantified():
                return self._quantified(found)
            case tree.SubQuery():
                text = f"({self.query(found.query, is_named=False)})"
                return Term(f"(EXISTS {text})" if found.exists else text, value.type, Kind.OPERATION, value.typmod)
            case tree.Array(items=tree.Query() as query):
                return Term(f"ARRAY({self.query(query, is_named=False)})", value.type, Kind.OPERATION)
            case tree.Array(items=tuple(items)):
                return self.array([self.term(item) for item in items], value.type)
            case tree.Row():
                return Term(f"ROW({listed(map(self.item, found.items))})", RECORD, Kind.CLOSED)
            case tree.Case():
                return Term(self._case(found, value.type), value.type, Kind.CLOSED, value.typmod)
            case tree.Subscript():
                return Term(self._subscript(found), value.type, Kind.CLOSED, value.typmod)
            case tree.Collate():
                term = self.typed(self.term(found.operand))
                text = self.bracketed(f"{self.operand(term)} COLLATE {quoted(found.name[-1])}")
                return Term(text, value.type, Kind.OPEN, value.typmod)
        raise unsupported("the spelling of a record's field")

    def item(self, found: tree.Expression) -> Term:
        """One of a list in which `t.*` would mean several."""
        term = self.term(found)
        if term.text.endswith(".*"):
            raise unsupported("the spelling of a whole row in a list")
        return term

    # --- comparisons ------------------------------------------------------------------------------------------

    def _compared(self, name: str, left: tree.Expression, right: tree.Expression) -> Term:
        if not (isinstance(left, tree.Row) and isinstance(right, tree.Row)):
            return self.operation(name, self.term(left), self.term(right))
        pairs = list(zip(map(self.item, left.items), map(self.item, right.items), strict=True))
        if name in ("=", "<>") or len(pairs) == 1:
            return self.logic("AND" if name == "=" else "OR", *(self.operation(name, *pair) for pair in pairs))
        first, second = zip(*(self.operands(name, *pair) for pair in pairs), strict=True)
        return Term(f"(ROW({listed(first)}) {name} ROW({listed(second)}))", BOOL, Kind.OPEN)

    def _test(self, operand: tree.Expression, what: str, *, negated: bool) -> Term:
        term = self.term(operand) if what == "null" else self.typed(self.term(operand), BOOL)
        return Term(self.bracketed(f"{self.operand(term)} IS {'NOT ' * negated}{what.upper()}"), BOOL, Kind.OPERATION)

    def _distinct(self, found: tree.Distinct) -> Term:
        for one, other in ((found.left, found.right), (found.right, found.left)):
            if self.meanings.value(one).type == RECORD and not (
                isinstance(one, tree.Name) and isinstance(other, tree.Name)
            ):
                raise unsupported("the spelling of IS DISTINCT FROM between rows")
            if isinstance(other, tree.Literal) and other.kind == "null":
                return self._test(one, "null", negated=not found.negated)
        both = map(self.operand, self.operands("=", self.term(found.left), self.term(found.right)))
        term = Term(self.bracketed(" IS DISTINCT FROM ".join(both)), BOOL, Kind.OPERATION)
        return self.logic("NOT", term) if found.negated else term

    def _between(self, found: tree.Between) -> Term:
        above, below, inner, outer = ("<", ">", "OR", "AND") if found.negated else (">=", "<=", "AND", "OR")
        ways = [
            self.logic(inner, self._compared(above, found.operand, low), self._compared(below, found.operand, high))
            for low, high in ((found.low, found.high), (found.high, found.low))[: 1 + found.symmetric]
        ]
        return self.logic(outer, *ways)

    # --- IN, ANY and ALL --------------------------------------------------------------------------------------

    def _within(self, found: tree.Within) -> Term:
        if isinstance(found.among, tree.Query):
            term = self._with_query(found.operand, "=", "ANY", found.among)
            return self.logic("NOT", term) if found.negated else term
        name, word, joint = ("<>", "ALL", "AND") if found.negated else ("=", "ANY", "OR")
        single, terms = list(found.among), []
        fixed = [each for each in single if not self.has_column(each)]
        common = select_common_type([self.meanings.value(each).type for each in (found.operand, *fixed)])
        if len(fixed) > 1 and isinstance(common, int) and common != RECORD and not type_of(common).element:
            if is_volatile(self.meanings.value(found)):  # as ANY or ALL it could not be restored here
                raise unsupported("the spelling of IN with a volatile function")
            array = self.array([self.term(each) for each in fixed], array_of(common))
            terms.append(self._with_array(self.term(found.operand), name, word, array))
            single = [each for each in single if self.has_column(each)]
        terms += (self._compared(name, found.operand, each) for each in single)
        return reduce(partial(self.logic, joint), terms)

    def has_column(self, found: tree.Expression) -> bool:
        return any(isinstance(node, tree.Name) and self.is_own(node) for node in nodes(found))

    def _quantified(self, found: tree.Quantified) -> Term:
        word = "ALL" if found.all else "ANY"
        if isinstance(found.right, tree.Query):
            return self._with_query(found.left, found.operator, word, found.right)
        array, inner = self.term(found.right), found.right
        while isinstance(inner, tree.Cast):
            inner = inner.operand
        if isinstance(inner, tree.SubQuery) and array.kind is Kind.OPERATION:  # without a cast it would mean its rows
            array = replace(array, text=f"{self.operand(array)}::{self.type_name(array.type, -1)}", kind=Kind.CLOSED)
        return self._with_array(self.term(found.left), found.operator, word, array)

    def _with_array(self, left: Term, name: str, word: str, array: Term) -> Term:
        operator = operator_called(self.meanings.context, name, left.type, type_of(array.type).element or UNKNOWN)
        name = operator_name(self.meanings.context, operator)
        left, array = self.wanted(left, operator.left or left.type), self.wanted(array, array_of(operator.right))
        return Term(self.bracketed(f"{self.operand(left)} {name} {word} ({self.operand(array)})"), BOOL, Kind.OPEN)

    def _with_query(self, left: tree.Expression, name: str, word: str, query: tree.Query) -> Term:
        items = map(self.item, left.items if isinstance(left, tree.Row) else (left,))
        columns = (Term("", output.type, Kind.COLUMN) for output in self.meanings.outputs[id(query)])
        terms = [self.operands(name, *pair)[0] for pair in zip(items, columns, strict=False)]
        text = terms[0].text if len(terms) == 1 else f"({listed(terms)})"
        words = "IN" if (name, word) == ("=", "ANY") else f"{name} {word}"
        return Term(f"({text} {words} ({self.query(query, is_named=False)}))", BOOL, Kind.OPERATION)

    # --- what is composed -------------------------------------------------------------------------------------

    def array(self, items: Sequence[Term], type_: int) -> Term:
        is_nested = any(type_of(item.type).category == "A" for item in items)
        inner = type_ if is_nested else type_of(type_).element
        return Term(f"ARRAY[{listed(self.wanted(item, inner) for item in items)}]", type_, Kind.CLOSED)

    def _cast(self, operand: tree.Expression, type_: int, typmod: int) -> Term:
        """That of ARRAY[…] is one of each item."""
        element = type_of(type_).element
        if not (element and isinstance(operand, tree.Array) and isinstance(operand.items, tuple)):
            return self.cast(self.term(operand), type_, typmod)
        is_nested = any(
            isinstance(item, tree.Array) or type_of(self.meanings.value(item).type).category == "A"
            for item in operand.items
        )
        items = listed(self._cast(item, type_ if is_nested else element, typmod) for item in operand.items)
        return Term(
            f"ARRAY[{items}]" if items else f"ARRAY[]::{self.type_name(type_, typmod)}", type_, Kind.CLOSED, typmod
        )

    def _case(self, found: tree.Case, type_: int) -> str:
        text = f"{self.line()}CASE"
        with self.indented(4):
            subject = None if found.subject is None else self.typed(self.term(found.subject))
            text += "" if subject is None else f" {subject.text}"
            for when, then in found.branches:
                term = self.term(when)
                term = self.typed(term, BOOL if subject is None else find_operator("=", subject.type, term.type).right)
                text += f"{self.line()}WHEN {term.text} THEN {self.wanted(self.term(then), type_).text}"
            default = self.constant(Constant(type_, None)) if found.default is None else self.term(found.default)
            text += f"{self.line()}ELSE {self.wanted(default, type_).text}"
        return f"{text}{self.line()}END"

    def _subscript(self, found: tree.Subscript) -> str:
        chain = [found]
        while isinstance(chain[0].operand, tree.Subscript):
            chain.insert(0, chain[0].operand)
        whole = self.term(chain[0].operand)

        def place(at: tree.Expression | None) -> str:
            return "" if at is None else self.implied(self.term(at), TEXT if whole.type == JSONB else INT4).text

        text = whole.text if whole.kind is Kind.COLUMN else f"({whole.text})"
        start = "1:" * any(each.is_slice for each in chain)
        for each in chain:
            text += f"[{place(each.lower)}:{place(each.upper)}]" if each.is_slice else f"[{start}{place(each.lower)}]"
        return text


def _chain(found: tree.Logic) -> tuple[tree.Expression, ...]:
    """`(a AND b) AND c` has three operands."""
    first, *rest = found.operands
    if rest and isinstance(first, tree.Logic) and first.operator == found.operator:
        return (*_chain(first), *rest)
    return found.operands
