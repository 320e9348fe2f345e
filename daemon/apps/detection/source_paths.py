"""Works out the path that an expression in a project's Python, JavaScript or Go source gives, without running it.

The usual ways to build a path look alike in these languages, so each expression is parsed as Python.
"""

from __future__ import annotations

import ast
import posixpath
import re
from collections.abc import Mapping
from itertools import islice

TOP = "/\x01"
"""Stands for the absolute path of the project's folder."""
UNKNOWN = "\x02"
"""Stands for a part that the source does not show."""
COMPILED = "\x03"
"""Stands for the folder into which TypeScript is compiled. A path may leave it again with `..`."""

EXPRESSION_CHARACTERS_MAX = 400
LOOKUPS_MAX = 200
DEFINITIONS_MAX = 5

_TOKEN = re.compile(r""""[^"\n]*"|'[^'\n]*'|`[^`]*`|\s*(?:\|\||\?\?|\+)\s*|\\\n|(?:#|//).*|\w+|[\s\S]""")
_SAME_PATH = {"str", "String", "fspath", "abspath", "realpath", "normpath", "normalize", "absolute", "as_posix"}
_SAME_PATH |= {"fileURLToPath"}
_JOINS = ("join", "Join", "joinpath", "resolve", "Path", "PurePath")
_READS_VARIABLE = re.compile(r"(\w+\.)?(environ\.get|getenv|Getenv|env(\.str|\.path)?)|config")


class SourcePaths:
    """Evaluates the expressions of a project's source files. Results may contain TOP, UNKNOWN and COMPILED.

    Args:
        sources: The text of each file, by its path in the project.
        variables: The app's environment, with None for a value that is secret.
        folder: The folder of the project in which the app starts.
        instance: Flask's instance folder.
        home: The app's home directory.
    """

    def __init__(
        self, sources: Mapping[str, str], variables: Mapping[str, str | None], folder: str, instance: str, home: str
    ) -> None:
        self._sources = sources
        self._variables = variables
        self._start = posixpath.normpath(f"{TOP}/{folder}")
        self._instance = instance
        self._home = home
        self._lookups = 0
        self._open: list[tuple[str, int]] = []  # the definitions that are being evaluated

    def at(self, file: str, start: int, end: int | None = None) -> str:
        """Evaluate the expression that begins at an offset of a file."""
        try:
            tree = ast.parse(f"({_expression(self._sources[file][:end], start)})", mode="eval")
            return self._value(tree.body, file)[:EXPRESSION_CHARACTERS_MAX]
        except SyntaxError, ValueError, RecursionError:
            return UNKNOWN

    def _value(self, node: ast.expr, file: str) -> str:
        match node:
            case ast.Constant(str(text)):
                return text
            case ast.JoinedStr(parts):
                return "".join(self._value(part, file) for part in parts)
            case ast.FormattedValue(value):
                return self._value(value, file)
            case ast.BinOp(left, ast.Add(), right):
                return self._value(left, file) + self._value(right, file)
            case ast.BinOp(left, ast.Div(), right):
                return posixpath.join(self._value(left, file), self._value(right, file))
            case ast.BinOp(ast.Constant(str(text)), ast.Mod(), right):
                return text.replace("%s", self._value(right, file), 1)
            case ast.BoolOp(ast.Or(), values):
                return next(filter(None, (self._value(value, file) for value in values)), "")
            case ast.IfExp(test, body, other):
                return self._choice(test, self._value(body, file), self._value(other, file), file)
            case ast.Call():
                return self._call(node, file)
            case ast.Subscript(ast.Attribute(value, "parents"), ast.Constant(int(count))) if count < 10:
                return self._parent(self._value(value, file), count + 1)
            case ast.Subscript(value, ast.Constant(str(key))):
                return self._member(value, key, file)
            case ast.Attribute(value, key):
                return self._member(value, key, file)
            case ast.Name(name):
                return self._name(name, file)
        return UNKNOWN

    def _choice(self, test: ast.expr, if_true: str, if_false: str, file: str) -> str:
        """Evaluate a conditional expression whose test is a value, or compares two."""
        match test:
            case ast.Compare(left, [ast.Eq()], [right]):
                values = [self._value(left, file), self._value(right, file)]
                is_true = values[0] == values[1]
            case _:
                values = [self._value(test, file)]
                is_true = bool(values[0])
        if if_true != if_false and UNKNOWN in "".join(values):
            return UNKNOWN
        return if_true if is_true else if_false

    def _call(self, node: ast.Call, file: str) -> str:
        function = ast.unparse(node.func)
        name = function.rpartition(".")[2]
        if name in ("getcwd", "cwd", "home", "homedir"):
            return self._start if "cwd" in name else self._home
        defaults = [keyword.value for keyword in node.keywords if keyword.arg == "default"]
        values = [self._value(argument, file) for argument in (*node.args, *defaults)]
        if _READS_VARIABLE.fullmatch(function) and values:
            return self._variable(values[0], "".join(values[1:2]))
        if function.endswith("config.get") and values:
            return self._definition(values[0], file, is_member=True)
        if isinstance(node.func, ast.Attribute):
            if name == "format":
                return self._value(node.func.value, file).replace("{}", "".join(values[:1]) or UNKNOWN, 1)
            if name == "joinpath" or not node.args:
                values.insert(0, self._value(node.func.value, file))
        if not values:
            return UNKNOWN
        if name == "dirname":
            return self._parent(values[0], 1)
        if name == "URL" and len(values) == 2:
            return posixpath.join(self._parent(values[1], 1), values[0])
        if name in ("join", "Join") and not file.endswith(".py"):  # a later absolute part does not start over
            return "/".join(filter(None, values))
        if name in _JOINS:
            return posixpath.join(*values)
        if name == "expanduser":
            return re.sub(r"^~(?=/|$)", self._home, values[0])
        return values[0] if name in _SAME_PATH else UNKNOWN

    def _member(self, owner: ast.expr, key: str, file: str) -> str:
        written = ast.unparse(owner)
        if re.search(r"(^|\.)(env|environ)$", written):
            return self._variable(key, "")
        if written == "import_meta":
            return self._name("__dirname" if key == "dirname" else "__file__", file)
        if key == "parent":
            return self._parent(self._value(owner, file), 1)
        if key == "instance_path":
            return self._instance
        if key == "root_path":
            return self._name("__dirname", file) if "Flask(" in self._sources[file] else UNKNOWN
        if key.upper() in self._variables and re.search("(?i)settings|config|env", written):  # as validators read it
            return self._variable(key.upper(), "")
        return self._definition(key, file, is_member=True)

    def _name(self, name: str, file: str) -> str:
        if name not in ("__file__", "__filename", "__dirname"):
            return self._definition(name, file, is_member=False)
        if file.endswith("ts"):
            file = f"{COMPILED}/{file[4:]}" if file.startswith("src/") else file.replace("/src/", f"/{COMPILED}/", 1)
            file = file if COMPILED in file else UNKNOWN
        return self._parent(f"{TOP}/{file}", int(name == "__dirname"))

    def _variable(self, name: str, default: str) -> str:
        value = self._variables.get(name, default)
        return UNKNOWN if value is None else value

    def _parent(self, path: str, levels: int) -> str:
        return UNKNOWN if UNKNOWN in path else posixpath.normpath(posixpath.join(self._start, path, *[".."] * levels))

    def _definition(self, name: str, file: str, *, is_member: bool) -> str:
        """Evaluate a variable, a setting or a field. Its definitions must agree."""
        self._lookups += 1
        if self._lookups > LOOKUPS_MAX or not name.isidentifier():
            return UNKNOWN
        text, typed = self._sources[file], r"(?:: *+[\w.\[\]| ]{1,40}?)? *:?=(?![=>])"
        if is_member:
            pattern = rf"""\b{name}(?:["']\])?{typed}|\b{name}["']?:(?! *+[\w.\[\]| ]{{1,40}}?=)"""
        elif re.search(rf"\b(?:def|function|func) \w*\([^)]{{0,300}}\b{name}\b", text):
            return UNKNOWN  # a parameter
        else:
            pattern = rf"(?m)^[ \t]*+(?:export )?(?:const |let |var )?{name}{typed}"
        is_shared = is_member or name.isupper() or re.search(rf"\b(?:import|const \{{) .{{0,200}}\b{name}\b", text)
        for other in dict.fromkeys([file, *(self._sources if is_shared else ())]):
            ends = re.finditer(pattern, self._sources[other]) if name in self._sources[other] else ()
            places = ((other, found.end()) for found in ends if (other, found.end()) not in self._open)
            values = set()
            for place in islice(places, DEFINITIONS_MAX):
                self._open.append(place)
                values.add(self.at(*place))
                self._open.pop()
            if values:
                return values.pop() if len(values) == 1 else UNKNOWN
        return UNKNOWN


def _expression(text: str, start: int) -> str:
    """Cut out the expression that begins at an offset, and write JavaScript's operators as Python's."""
    parts, depth = [], 0
    for token in _TOKEN.findall(text[start : start + EXPRESSION_CHARACTERS_MAX].lstrip()):
        depth += (token in "([{") - (token in ")]}")
        if depth < 0 or (depth == 0 and token in ",;\n"):
            break
        if token.startswith("`"):
            token = "f" + repr(token[1:-1].replace("${", "{"))
        elif token.strip() in ("||", "??"):
            token = " or "
        elif token in ("new", "!", "\\\n") or token.startswith(("#", "//")):
            token = " "
        elif "\\" in token:
            token = "[]"  # an unknown part; Python would warn of the other languages' escapes
        parts.append(token)
    return "".join(parts).replace("import.meta", "import_meta")
