"""Tells a health command that cannot be executed from one that runs and fails. No I/O.

The exit status is not enough: the usual `curl -f URL || exit 1` exits with 1 whether or not the image has curl.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Sequence

from scheduler.agent.diagnosis import NOT_EXECUTABLE, NOT_FOUND

SHELLS = ("sh", "bash", "ash", "dash")

_PROGRAM = re.compile(r"[\w./+-]{1,200}")
_ASSIGNMENT = re.compile(r"[A-Za-z_]\w*=")
_NOT_SIMPLE = re.compile(r"[;\n`(]|<<|(?:^|\s)[!{#]|\bPATH=")
_QUOTED = re.compile(r"""'[^']*'|"(?:[^"\\]|\\.)*\"""")
_CHANGES_LOOKUP = frozenset({"cd", ".", "source", "export", "eval"})
_GIVES_UP = ("exit", "false", "kill")
_OF_SHELL = re.compile(
    r"^\S*sh: (?:(?:line )?\d+: )?(?:exec: )?(\S+): (?:(?:command )?not found|No such file|Permission denied)"
)


def _script_of(words: Sequence[str]) -> str:
    is_shell = len(words) > 2 and words[0].rpartition("/")[2] in SHELLS and words[1] == "-c"
    return words[2] if is_shell else ""


def unexecuted_program(words: Sequence[str], status: int, lines: Sequence[str]) -> str:
    """Name the program that runc or the command's shell reported as missing or not executable; "" if there is none."""
    if not words or not _PROGRAM.fullmatch(words[0]):
        return ""
    name = re.escape(words[0])
    of_runc = re.compile(rf'exec failed: .*exec: \\?"{name}\\?": |^exec (?:\S*/)?{name}: ')
    if any(of_runc.search(line[:1000]) for line in lines):
        return words[0]
    if status in (NOT_EXECUTABLE, NOT_FOUND) and lines and (found := _OF_SHELL.match(lines[-1][:500])):
        is_named = _PROGRAM.fullmatch(found[1]) and found[1] in _script_of(words)
        return found[1] if is_named and "||" not in _script_of(words) else ""
    return ""


def alternatives_of(words: Sequence[str]) -> list[list[str]]:
    """List the programs of each `||` alternative of a shell command. Return nothing for a more complex script."""
    script = _script_of(words).strip().rstrip(";")
    if _NOT_SIMPLE.search(_QUOTED.sub("x", script)) or re.search(r"""['"\\][|&]+(['"\s]|$)""", script):
        return []
    lexer = shlex.shlex(script, posix=True, punctuation_chars=True)
    lexer.whitespace_split, lexer.commenters = True, ""
    try:
        tokens = list(lexer)
    except ValueError:
        return []
    alternatives: list[list[str]] = [[]]
    is_first = True
    for token in tokens:
        if token in ("||", "&&", "|"):
            alternatives += [[]] * (token == "||")
            is_first = True
        elif is_first and token != "exec" and not _ASSIGNMENT.match(token):
            if token in _CHANGES_LOOKUP:
                return []
            alternatives[-1] += [token] if _PROGRAM.fullmatch(token) and not token.isdigit() else []  # or `3<>FILE`
            is_first = False
    useful = [each for each in alternatives if not each or each[-1] not in _GIVES_UP or each is alternatives[0]]
    return useful if all(useful) else []


def lookup_command(shell: str, alternatives: Sequence[Sequence[str]]) -> tuple[str, ...]:
    """Return a command that prints those of the programs that the container lacks."""
    programs = sorted({program for each in alternatives for program in each})
    return (shell, "-c", 'for each; do command -v "$each" >/dev/null || echo "$each"; done', "sh", *programs)


def blocking_program(alternatives: Sequence[Sequence[str]], missing: Collection[str]) -> str:
    """Name a missing program if every alternative needs one, and otherwise return ""."""
    lacking = [[program for program in each if program in missing] for each in alternatives]
    return lacking[0][0] if lacking and all(lacking) else ""
