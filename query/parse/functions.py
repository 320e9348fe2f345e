"""Parse CREATE FUNCTION, function signatures and DO.

Source: PostgreSQL 15, `gram.y` (CreateFunctionStmt, function_with_argtypes, DoStmt).
"""

from __future__ import annotations

from dataclasses import replace

from query.errors import SqlError, unsupported
from query.parse.parameters import Parameters
from query.parse.routine_tree import CreateFunction, Do, FunctionOption, FunctionSetting, MemberName, ParameterClause
from query.parse.table_tree import Names
from query.parse.tokens import Kind
from query.parse.words import OF_FUNCTIONS

MODES = {("in", "out"): "b", ("inout",): "b", ("in",): "i", ("out",): "o", ("variadic",): "v"}

FLAGS: dict[str, tuple[str, str | bool]] = {
    "immutable": ("volatility", "i"),
    "stable": ("volatility", "s"),
    "volatile": ("volatility", "v"),
    "strict": ("strict", True),
    "returns null on null input": ("strict", True),
    "called on null input": ("strict", False),
    "security definer": ("security_definer", True),
    "security invoker": ("security_definer", False),
    "external security definer": ("security_definer", True),
    "external security invoker": ("security_definer", False),
    "leakproof": ("leakproof", True),
    "not leakproof": ("leakproof", False),
    "parallel safe": ("parallel", "s"),
    "parallel restricted": ("parallel", "r"),
    "parallel unsafe": ("parallel", "u"),
}


class Functions(Parameters):
    """Parser for the statements and clauses that describe functions."""

    def do(self) -> Do:
        at = self.next.at
        self.expect("do")
        found: dict[str, str] = {}
        while self.next.kind is Kind.STRING or self.is_word("language"):
            position = self.next.at + 1
            name, value = ("language", self.word_or_string()) if self.take("language") else ("body", self.string())
            if name in found:
                raise SqlError("42601", "conflicting or redundant options", position=position)
            found[name] = value
        if not found:
            self.refuse()
        if "body" not in found:
            raise SqlError("42601", "no inline code specified")
        return Do(found["body"], found.get("language", "plpgsql"), at)

    def word_or_string(self) -> str:
        return self.string() if self.next.kind is Kind.STRING else self.name()

    def function_name(self) -> Names:
        if self.next.kind is Kind.WORD and self.next.text in OF_FUNCTIONS:
            return (self.advance().text,)
        return self.names()

    def signature(self) -> MemberName:
        """Read a function's name, and its input types if a list follows."""
        name = self.function_name()
        if not self.is_mark("("):
            return MemberName(name)
        return MemberName(name, tuple(each.type for each in self._parameters() if each.mode != "o"))

    def create_function(self, at: int, *, replaces: bool) -> CreateFunction:
        name = self.function_name()
        parameters = self._parameters()
        returns, returns_set = None, False
        if self.take("returns", "table"):
            if any(each.mode in "ob" for each in parameters):
                raise SqlError("42601", "OUT and INOUT arguments aren't allowed in TABLE functions")
            parameters += self.in_brackets(lambda: self.listed(lambda: self._typed(self.label(), "t")))
            returns_set = True
        elif not self.is_word("returns", "null") and self.take("returns"):
            returns_set = self.take("setof")
            returns = self._typed("", "o")
        options = self.function_options(creates=True)
        if self.is_word("begin", "atomic"):
            raise unsupported("a function body with BEGIN ATOMIC", position=self.next.at + 1)
        if self.take("return"):
            options = self._with_returned(options)
        return CreateFunction(name, parameters, returns, returns_set, options, at, replaces)

    def _with_returned(
        self, options: tuple[FunctionOption | FunctionSetting, ...]
    ) -> tuple[FunctionOption | FunctionSetting, ...]:
        """Read the expression of a `RETURN` body, which becomes a SELECT."""
        given = {each.name: each.value for each in options if isinstance(each, FunctionOption)}
        if "body" in given:
            raise SqlError("42P13", "duplicate function body specified")
        if given.get("language", "sql") != "sql":
            raise SqlError("42P13", "inline SQL function body only valid for language SQL")
        start = self.next.at
        self.expression()
        body = FunctionOption("body", f"SELECT {self.text[start : self.ahead(-1).end]}")
        return (*options, FunctionOption("language", "sql"), body)

    def _parameters(self) -> tuple[ParameterClause, ...]:
        self.expect_mark("(")
        found = () if self.is_mark(")") else self.listed(self._function_parameter)
        self.expect_mark(")")
        return found

    def _function_parameter(self) -> ParameterClause:
        mode, place = self._parameter_mode(), self.place
        found = None if self.next.text in OF_FUNCTIONS and self.next.kind is Kind.WORD else self._typed("", mode or "i")
        if found is None or not (any(map(self.is_mark, ",)=")) or self.is_word("default")):  # that was its name
            self.back_to(place)
            name = self.label()
            found = self._typed(name, mode or self._parameter_mode() or "i")
        if self.take("default") or self.take_mark("="):
            return replace(found, default=self.expression())
        return found

    def _parameter_mode(self) -> str:
        return next((mode for words, mode in MODES.items() if self.take(*words)), "")

    def _typed(self, name: str, mode: str) -> ParameterClause:
        type_ = self.type_name()
        if of_column := self.take_mark("%"):
            self.expect("type")
        return ParameterClause(name, type_, mode, None, of_column)

    def function_options(self, *, creates: bool) -> tuple[FunctionOption | FunctionSetting, ...]:
        found: list[FunctionOption | FunctionSetting] = []
        given: set[str] = set()
        while True:
            at = self.next.at
            option = self._function_option() or (self._body_option() if creates else None)
            if option is None:
                return tuple(found)
            if isinstance(option, FunctionOption):
                if option.name in given:
                    raise SqlError("42601", "conflicting or redundant options", position=at + 1)
                given.add(option.name)
            found.append(option)

    def _function_option(self) -> FunctionOption | FunctionSetting | None:
        at = self.next.at
        for words, (name, value) in FLAGS.items():
            if self.take(*words.split()):
                return FunctionOption(name, value)
        if word := self.one_of("cost", "rows"):
            sign = -1 if self.take_mark("-") else 1
            if self.next.kind not in (Kind.INTEGER, Kind.DECIMAL):
                self.refuse()
            return FunctionOption(word, sign * float(self.advance().text))
        if self.take("set"):
            length = 3 if self.ahead().text == "." else 1
            if (self.ahead(length).text, self.ahead(length + 1).text) == ("from", "current"):
                name = self.parameter_name()
                self.expect("from", "current")
                return FunctionSetting(name, None, from_current=True)
            setting = self.assignment(at, local=False)
            return FunctionSetting(setting.name, setting.values)
        if self.is_word("reset"):
            return FunctionSetting(self.reset().name, None)
        if word := self.one_of("window", "support", "transform"):
            raise unsupported(f"a function with {word.upper()}", position=at + 1)
        return None

    def _body_option(self) -> FunctionOption | None:
        if self.take("language"):
            return FunctionOption("language", self.word_or_string())
        if not self.take("as"):
            return None
        body = self.string()
        if self.is_mark(","):
            raise unsupported("a function in language c", position=self.next.at + 1)
        return FunctionOption("body", body)
