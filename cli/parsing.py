"""The CLI's argument parser, which gives one-line errors with suggestions, and a traversal of all subcommands."""

from __future__ import annotations

import argparse
import difflib
import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NoReturn

from mesh.errors import UsageError

ELSEWHERE = {
    "ls": ("list",),
    "ps": ("apps", "list"),
    "rm": ("remove",),
    "remove": ("rm",),
    "delete": ("remove", "rm"),
    "start": ("up",),
    "stop": ("down",),
    "leave": ("down",),
    "run": ("deploy",),
    "env": ("secrets",),
    "dump": ("backup",),
}
"""Other tools' words for what is meant here; the letters alone would say `start`: status, `ls`: logs."""

LIST_METAVAR = "[,...]"
"""The end of the metavar of a flag that takes a comma-separated list. The values of repeated flags add up."""

Use = tuple[argparse.Action, Any]
"""One occurrence of an argument in the command line, and its value."""


class Parser(argparse.ArgumentParser):
    """An argument parser that reports a usage error in one line, suggests a close match, and exits with status 2."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.color = False  # the colour codes of Python 3.14 would count as text when the usage is wrapped
        self._uses: list[Use] = []  # shared with the parsers of its verbs

    def error(self, message: str) -> NoReturn:
        needs = message.removeprefix("the following arguments are required: ")
        if needs != message:
            raise UsageError(f"`{self.prog}` requires {needs}", hint=_such_as(self))
        if number := re.fullmatch(r"argument (\S+): invalid int value: (.*)", message):
            message = f"invalid value {number[2]} for {number[1]}: expected a whole number"
        raise UsageError(message, hint=f"see `{self.prog} --help`")

    def _print_message(self, message: str, file: Any = None) -> None:
        """Help is a result like any other: what cannot be written is an error, which argparse would swallow."""
        stream = file or sys.stdout
        stream.write(message)
        stream.flush()

    def _get_values(self, action: argparse.Action, arg_strings: list[str]) -> Any:
        """Record every occurrence of an argument, because argparse keeps only the last."""
        if isinstance(action, argparse._SubParsersAction):
            values = super()._get_values(action, arg_strings)
            action.choices[values[0]]._uses = self._uses
            return values
        is_given = bool(action.option_strings or arg_strings)
        value = super()._get_values(action, arg_strings)
        if is_given:
            self._uses.append((action, action.const if action.nargs == 0 else value))
        return value

    def parse(self, words: Sequence[str]) -> argparse.Namespace:
        """Unknown flags first: argparse tells a misspelt one as another that is missing."""
        self.look_for_unknown_flags(words)
        self._uses = []
        options, rest = self.parse_known_args(words)
        if rest:
            parser = self._meant_by(words)
            raise UsageError(f"unexpected argument {' '.join(rest)!r} for `{parser.prog}`", hint=_such_as(parser))
        for dest in dict.fromkeys(action.dest for action, _ in self._uses):
            # This also restores a flag from before the verb, which the verb's default has overwritten.
            setattr(options, dest, _combined([use for use in self._uses if use[0].dest == dest]))
        return options

    def _meant_by(self, words: Sequence[str]) -> argparse.ArgumentParser:
        """The parser of the verb that these words begin with."""
        parser: argparse.ArgumentParser = self
        for word in words:
            below = verbs_of(parser).get(word)
            if below is None:
                break
            parser = below
        return parser

    def look_for_unknown_flags(self, words: Sequence[str]) -> None:
        """Raises UsageError for the first flag that the (sub)command it stands in does not know."""
        parser: argparse.ArgumentParser = self
        rest = iter(words)
        for word in rest:
            if word == "--":
                return
            if not word.startswith("--"):
                verbs = verbs_of(parser)
                if verbs and word not in verbs and not word.startswith("-"):
                    return  # the unknown command is the mistake to report
                parser = verbs.get(word, parser)
                continue
            flag, separator, _ = word.partition("=")
            action = parser._option_string_actions.get(flag)
            if action is None and " " in flag:  # a value to argparse, too: SQL that begins with a comment
                continue
            if action is None:
                hint = _hint(flag, flags_of(parser), parser.prog)
                raise UsageError(f"unknown flag {flag} for `{parser.prog}`", hint=hint)
            if action.nargs == argparse.REMAINDER:
                return
            if action.nargs is None and not separator:
                next(rest, None)

    def _check_value(self, action: argparse.Action, value: Any) -> None:
        choices = [str(choice) for choice in action.choices or ()]
        if not choices or value in choices:
            return
        if isinstance(action, argparse._SubParsersAction):
            raise UsageError(f"unknown command `{self.prog} {value}`", hint=_hint(str(value), choices, self.prog))
        name = action.option_strings[0] if action.option_strings else str(action.dest)
        meant = near(str(value), choices)
        hint = f"did you mean `{meant}`?" if meant else f"see `{self.prog} --help`"
        raise UsageError(f"invalid value {value!r} for {name}", why=f"choose from {', '.join(choices)}", hint=hint)


def _combined(uses: Sequence[Use]) -> Any:
    """Return the value of an argument that was given once or more.

    Raises:
        UsageError: The values contradict each other. None is quoted, because it may be a secret.
    """
    action, values = uses[0][0], [value for _, value in uses]
    if isinstance(action, argparse._AppendAction):
        _check_pairs(action, values)
        return [*(action.default or ()), *values]
    if isinstance(values[0], list):
        _check_pairs(action, values[0])
    if all(value == values[0] for value in values):
        return values[0]
    if str(action.metavar).endswith(LIST_METAVAR):
        return ",".join(dict.fromkeys(values))
    names = list(dict.fromkeys(_name_of(each) for each, _ in uses))
    if len(names) > 1:
        raise UsageError(f"{' and '.join(names)} contradict each other", hint="give only one of them")
    raise UsageError(f"{names[0]} is given more than once, with different values", hint="it takes only one")


def _check_pairs(action: argparse.Action, words: Iterable[str]) -> None:
    """Refuse a key that has two values, if the argument takes KEY=VALUE."""
    if "=" not in str(action.metavar):
        return
    seen: dict[str, str] = {}
    for key, equals, value in (word.partition("=") for word in words):
        if equals and seen.setdefault(key, value) != value:
            raise UsageError(f"{key[:200]} is given twice, with different values", hint="give each key only once")


def _name_of(action: argparse.Action) -> str:
    long_flags = (flag for flag in action.option_strings if flag.startswith("--"))
    return next(long_flags, str(action.metavar or action.dest))


def _such_as(parser: argparse.ArgumentParser) -> str:
    example = (parser.epilog or "").rpartition("\n")[2].strip()
    return f"for example `{example}`; see `{parser.prog} --help`"


def near(word: str, known: Sequence[str]) -> str | None:
    """What of the known words was probably meant."""
    for other in ELSEWHERE.get(word, ()):
        if other in known:
            return other
    found = difflib.get_close_matches(word, known, n=3, cutoff=0.6)
    if found:
        # Swapped letters are the likeliest mistake: --httsp is --https, although it is closer to --http.
        return next((each for each in found if sorted(each) == sorted(word)), found[0])
    starts = [candidate for candidate in known if len(word) > 1 and candidate.startswith(word)]
    return starts[0] if len(starts) == 1 else None


def _hint(word: str, known: Sequence[str], program: str) -> str:
    meant = near(word, known)
    if meant is None:
        return f"see `{program} --help`"
    return f"did you mean `{meant}`?" if meant.startswith("-") else f"did you mean `{program} {meant}`?"


def verbs_of(parser: argparse.ArgumentParser) -> dict[str, argparse.ArgumentParser]:
    """The verbs of a command and their parsers; empty for one without."""
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            return dict(action.choices)
    return {}


def flags_of(parser: argparse.ArgumentParser) -> list[str]:
    """The long flags that a person may see."""
    return [
        flag
        for action in parser._actions
        if action.help != argparse.SUPPRESS
        for flag in action.option_strings
        if flag.startswith("--")
    ]


def walk(parser: argparse.ArgumentParser, words: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], Parser]]:
    """The parser of these words and of every verb under it."""
    if isinstance(parser, Parser):
        yield words, parser
    for verb, below in verbs_of(parser).items():
        yield from walk(below, (*words, verb))
