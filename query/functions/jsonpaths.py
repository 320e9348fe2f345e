"""Evaluate SQL/JSON path expressions.

Lax mode unwraps an array when a member is requested, treats a single value as a one-element array, and ignores missing
items. Strict mode raises errors instead. Inside a filter, any error evaluates to unknown.

Two methods are rejected as unsupported: `.datetime()`, and `.keyvalue()` on nested objects, whose ids are offsets in
PostgreSQL's binary format.

Source: PostgreSQL 15, section 9.16.2; `jsonpath_exec.c`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from decimal import Decimal

from query.context import interrupts
from query.errors import SqlError, unsupported
from query.functions.json_access import same
from query.functions.library import Library, Rows, Scalar
from query.functions.numerics import LIBRARY as NUMERICS
from query.functions.regular_expressions import regexp_like
from query.types import Value
from query.values.json_form import Json, ordered, parsed, write
from query.values.jsonpath import Node, is_predicate, parse
from query.values.numerics import parsed as parsed_number
from query.values.numerics import printed

LIBRARY = Library()


class Missing(SqlError):
    """A JSON path error, such as a missing key or a wrong type, that `silent` mode and filters suppress."""


def _number(value: Json) -> bool:
    return isinstance(value, int | Decimal) and not isinstance(value, bool)


class Search:
    """Evaluates one JSON path against one JSON value."""

    def __init__(self, document: Json, variables: Json, *, strict: bool) -> None:
        self.document = document
        self.variables = variables
        self.strict = strict
        self.last: list[int] = []  # the highest index of the arrays whose subscripts are worked out

    def values(self, node: Node, current: Json) -> Iterator[Json]:
        """What an expression gives, perhaps several values; each is looked for when it is asked for."""
        if is_predicate(node):
            yield self.truth(node, current)
        else:
            for start in self._start(node, current):
                yield from self._go_on(node.steps, start)

    def _go_on(self, steps: Sequence[Node], value: Json) -> Iterator[Json]:
        interrupts.check()
        if not steps:
            yield value
            return
        for found in self._step(steps[0], value, unwrap=not self.strict):
            yield from self._go_on(steps[1:], found)

    def has(self, node: Node, current: Json) -> bool:
        """Whether there is anything; a strict path looks at all, for there may be something wrong."""
        if self.strict:
            return bool(list(self.values(node, current)))
        if node.kind.startswith("unary") and not node.steps:  # what is no number doesn't count here
            return any(_number(value) for value in self.unwrapped(node.operands[0], current))
        return any(True for _ in self.values(node, current))

    def _start(self, node: Node, current: Json) -> Iterable[Json]:
        match node.kind:
            case "$":
                return [self.document]
            case "@":
                return [current]
            case "value":
                return [node.value]
            case "last":
                return [self.last[-1]]
            case "variable":
                if self.variables is None:  # there is no way to give any to `@?` and `@@`
                    return [None]
                if not isinstance(self.variables, dict) or node.value not in self.variables:
                    raise SqlError("42704", f'could not find jsonpath variable "{node.value}"')
                return [self.variables[str(node.value)]]
        if node.kind in ("&&", "||", "!", "exists", "is unknown") or node.kind in _ORDERS:
            return [self.truth(Node(node.kind, node.operands, node.value), current)]
        return self._sign(node, current) if len(node.operands) == 1 else [self._compute(node, current)]

    def unwrapped(self, node: Node, current: Json) -> list[Json]:
        """The values, and the elements of those that are arrays, if the path is lax."""
        found = list(self.values(node, current))
        if self.strict:
            return found
        return [
            item
            for value in interrupts.checked(found)
            for item in (interrupts.checked(value if isinstance(value, list) else [value]))
        ]

    def _sign(self, node: Node, current: Json) -> Iterator[Json]:
        for value in interrupts.checked(self.unwrapped(node.operands[0], current)):
            if not _number(value):
                what = f"operand of unary jsonpath operator {node.kind[-1]} is not a numeric value"
                raise Missing("2203B", what)
            yield -value if node.kind[-1] == "-" else value  # type: ignore[operator]  # it is a number

    def _compute(self, node: Node, current: Json) -> Json:
        numbers: list[str] = []
        for side, operand in zip(("left", "right"), node.operands, strict=True):
            found = self.unwrapped(operand, current)
            if len(found) != 1 or not _number(found[0]):
                what = f"{side} operand of jsonpath operator {node.kind} is not a single numeric value"
                raise Missing("22038", what)
            numbers.append(printed(Decimal(found[0])))  # type: ignore[arg-type]  # it is a number
        names = {"+": "numeric_add", "-": "numeric_sub", "*": "numeric_mul", "/": "numeric_div", "%": "numeric_mod"}
        function = NUMERICS.known[names[node.kind]]
        assert isinstance(function, Scalar), "numerics are computed in Python"
        try:
            return parsed_number(str(function.call(*numbers)))
        except SqlError as error:
            raise Missing(error.sqlstate, error.what) from None

    def _step(self, step: Node, value: Json, *, unwrap: bool) -> Iterator[Json]:
        of_elements = step.kind in (".", ".*", "?") or (step.kind == "method" and _name(step) not in ("type", "size"))
        if of_elements and isinstance(value, list) and unwrap:
            for item in interrupts.checked(value):
                yield from self._step(step, item, unwrap=False)
            return
        match step.kind:
            case ".":
                yield from self._member(str(step.value), value)
            case ".*":
                if isinstance(value, dict):
                    yield from value.values()
                elif self.strict:
                    raise Missing("2203C", "jsonpath wildcard member accessor can only be applied to an object")
            case "[*]":
                if isinstance(value, list):
                    yield from value
                elif self.strict:
                    raise Missing("22039", "jsonpath wildcard array accessor can only be applied to an array")
                else:
                    yield value
            case "[":
                yield from self._subscripts(step, value)
            case "**":
                assert isinstance(step.value, list), "the first and the last level"
                first, last = (int(str(level)) for level in step.value)
                yield from _levels(value, 0, first, last)
            case "?":
                if self.truth(step.operands[0], value):
                    yield value
            case _:
                yield from self._method(step, value)

    def _member(self, key: str, value: Json) -> Iterator[Json]:
        if isinstance(value, dict):
            if key in value:
                yield value[key]
            elif self.strict:
                raise Missing("2203A", f'JSON object does not contain key "{key}"')
        elif self.strict:
            raise Missing("2203A", "jsonpath member accessor can only be applied to an object")

    def _subscripts(self, step: Node, value: Json) -> Iterator[Json]:
        if not isinstance(value, list):
            if self.strict:
                raise Missing("22039", "jsonpath array accessor can only be applied to an array")
            value = [value]
        self.last.append(len(value) - 1)
        try:
            ranges = [[self._index(bound, value) for bound in bounds.operands] for bounds in step.operands]
        finally:
            self.last.pop()
        for bounds in interrupts.checked(ranges):
            first, last = bounds[0], bounds[-1]
            if self.strict and not 0 <= first <= last < len(value):
                raise Missing("22033", "jsonpath array subscript is out of bounds")
            yield from value[max(first, 0) : max(last + 1, 0)]

    def _index(self, bound: Node, value: Json) -> int:
        found = list(self.values(bound, value))
        if len(found) != 1 or not _number(found[0]):
            raise Missing("22033", "jsonpath array subscript is not a single numeric value")
        index = int(found[0])  # type: ignore[arg-type]  # it is a number
        if not -(2**31) <= index < 2**31:
            raise Missing("22033", "jsonpath array subscript is out of integer range")
        return index

    def _method(self, step: Node, value: Json) -> Iterator[Json]:
        name = _name(step)
        if name == "type":
            yield _type_name(value)
        elif name == "size":
            if not isinstance(value, list) and self.strict:
                raise Missing("22039", "jsonpath item method .size() can only be applied to an array")
            yield len(value) if isinstance(value, list) else 1
        elif name == "datetime":
            raise unsupported("jsonpath item method .datetime()")
        elif name == "keyvalue":
            if not isinstance(value, dict):
                raise Missing("2203C", "jsonpath item method .keyvalue() can only be applied to an object")
            if value and value is not self.document:
                raise unsupported("jsonpath item method .keyvalue() on a nested object")
            yield from (
                ordered({"id": 0, "key": key, "value": member}) for key, member in interrupts.checked(value.items())
            )
        else:
            yield _numeric_method(name, value)

    def truth(self, node: Node, current: Json) -> bool | None:
        """Yes, no, or None where it cannot be said."""
        match node.kind:
            case "&&" | "||":
                wins = node.kind == "||"
                left = self.truth(node.operands[0], current)
                if left is wins:
                    return wins
                right = self.truth(node.operands[1], current)
                return wins if right is wins else None if None in (left, right) else not wins
            case "!":
                answer = self.truth(node.operands[0], current)
                return None if answer is None else not answer
            case "is unknown":
                return self.truth(node.operands[0], current) is None
            case "exists":
                try:
                    return self.has(node.operands[0], current)
                except Missing:
                    return None
        return self._compared(node, current)

    def _compared(self, node: Node, current: Json) -> bool | None:
        """Whether any value on the left has it with any on the right."""
        try:
            left = self.unwrapped(node.operands[0], current)
            right = self.unwrapped(node.operands[1], current) if len(node.operands) > 1 else [node.value]
        except Missing:
            return None
        found = unknown = False
        for one in left:
            for other in interrupts.checked(right):
                answer = _compare(node.kind, one, other)
                if answer and not self.strict:
                    return True
                if answer is None and self.strict:
                    return None
                found, unknown = found or bool(answer), unknown or answer is None
        return True if found else None if unknown else False


def _name(step: Node) -> str:
    assert isinstance(step.value, list), "a method's name and its argument"
    return str(step.value[0])


def _type_name(value: Json) -> str:
    if value is None:
        return "null"
    names = ((bool, "boolean"), (int | Decimal, "number"), (str, "string"), (list, "array"))
    return next((name for kind, name in names if isinstance(value, kind)), "object")


def _numeric_method(name: str, value: Json) -> Json:
    if name == "double" and isinstance(value, str):
        try:
            number = float(value) if "_" not in value else float("nan")
        except ValueError:
            number = float("nan")
        if number - number != 0:  # NaN, and infinity
            kind = "a valid representation of a double precision number"
            raise Missing("22036", f"string argument of jsonpath item method .double() is not {kind}")
        return parsed_number(repr(number)).normalize() if number % 1 else int(number)
    if not _number(value):
        kinds = "a string or numeric value" if name == "double" else "a numeric value"
        raise Missing("22036", f"jsonpath item method .{name}() can only be applied to {kinds}")
    if name == "double":
        return value
    function = NUMERICS.known[{"ceiling": "numeric_ceil"}.get(name, f"numeric_{name}")]
    assert isinstance(function, Scalar), "numerics are computed in Python"
    return parsed_number(str(function.call(printed(Decimal(value)))))  # type: ignore[arg-type]  # it is a number


def _levels(value: Json, level: int, first: int, last: int) -> Iterator[Json]:
    """A value and all within it, from one level to another; -1: the innermost, which are no arrays or objects."""
    inner: Sequence[Json] = (
        list(value.values()) if isinstance(value, dict) else value if isinstance(value, list) else []
    )
    if level >= first >= 0 or (first == -1 and level and not isinstance(value, dict | list)):
        yield value
    if last == -1 or level < last:
        for item in interrupts.checked(inner):
            yield from _levels(item, level + 1, first, last)


_ORDERS: dict[str, Callable[[int], bool]] = {
    "==": lambda order: order == 0,
    "!=": lambda order: order != 0,
    "<": lambda order: order < 0,
    "<=": lambda order: order <= 0,
    ">": lambda order: order > 0,
    ">=": lambda order: order >= 0,
}


def _compare(operator: str, one: Json, other: Json) -> bool | None:
    if operator == "starts with":
        return one.startswith(other) if isinstance(one, str) and isinstance(other, str) else None
    if operator == "like_regex":
        assert isinstance(other, list), "a pattern and its flags"
        return _like_regex(one, str(other[0]), str(other[1])) if isinstance(one, str) else None
    test = _ORDERS[operator]
    if one is None or other is None:
        # null is equal to itself, and to nothing else; it is neither more nor less.
        return test(0) if one is other else operator == "!="
    if isinstance(one, bool) and isinstance(other, bool):
        return test(one - other)
    if isinstance(one, str) and isinstance(other, str):
        return test((one > other) - (one < other))
    if _number(one) and _number(other):
        return test(0) if same(one, other) else test(1 if one > other else -1)  # type: ignore[operator]
    return None


def _like_regex(text: str, pattern: str, flags: str) -> bool:
    """XQuery's flags are others than those of PostgreSQL's own functions."""
    if "x" in flags:
        raise unsupported('XQuery "x" flag (expanded regular expressions)')
    if "q" in flags:
        letters = "q"
    elif "s" in flags:
        letters = "w" if "m" in flags else "s"
    else:
        letters = "n" if "m" in flags else "p"
    return bool(regexp_like(text, pattern, letters + "i" * ("i" in flags)))


def _search(document: str, path: str, variables: str) -> tuple[Search, Node]:
    found = parsed(variables) if variables else None
    if variables and not isinstance(found, dict):
        detail = 'Jsonpath parameters should be encoded as key-value pairs of "vars" object.'
        raise SqlError("22023", '"vars" argument is not an object', detail=detail)
    tree = parse(path)
    return Search(parsed(document), found, strict=tree.strict), tree.expression


def find(document: str, path: str, variables: str = "{}", silent: int = 0) -> list[Json]:
    """All that a path finds; if something is wrong and `silent` is set, all before that."""
    search, expression = _search(document, path, variables)
    found: list[Json] = []
    try:
        for value in search.values(expression, search.document):
            found.append(value)  # noqa: PERF402  # those before the mistake are wanted
    except Missing:
        if not silent:
            raise
    return found


def exists(document: str, path: str, variables: str = "{}", silent: int = 0) -> int | None:
    search, expression = _search(document, path, variables)
    try:
        return int(search.has(expression, search.document))
    except Missing:
        if silent:
            return None
        raise


def matches(document: str, path: str, variables: str = "{}", silent: int = 0) -> int | None:
    """What a path says that is a question."""
    found = find(document, path, variables, silent)
    if len(found) == 1 and (found[0] is None or isinstance(found[0], bool)):
        return None if found[0] is None else int(found[0])
    if silent:
        return None
    raise SqlError("22038", "single boolean result is expected")


def _first(*arguments: Value) -> str | None:
    found = find(*arguments)  # type: ignore[arg-type]  # as it is called
    return write(found[0]) if found else None


# Those with `_tz` may compare times of several zones, which `.datetime()` alone would give.
for _suffix in ("", "_tz"):
    LIBRARY.add(
        f"jsonb_path_query{_suffix}",
        Rows(lambda *arguments: ((write(item),) for item in find(*arguments)), columns=(f"jsonb_path_query{_suffix}",)),
    )
    LIBRARY.add(f"jsonb_path_query_array{_suffix}", Scalar(lambda *arguments: write(find(*arguments))))
    LIBRARY.add(f"jsonb_path_query_first{_suffix}", Scalar(_first))
    LIBRARY.add(f"jsonb_path_exists{_suffix}", Scalar(exists))
    LIBRARY.add(f"jsonb_path_match{_suffix}", Scalar(matches))
LIBRARY.add("jsonb_path_exists_opr", Scalar(lambda document, path: exists(document, path, "", 1)))
LIBRARY.add("jsonb_path_match_opr", Scalar(lambda document, path: matches(document, path, "", 1)))
