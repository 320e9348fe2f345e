"""Questions at the terminal. They go to stderr, so that stdout stays clean for `--json`."""

from __future__ import annotations

import getpass
import sys
from collections.abc import Mapping

from cli import output
from daemon.base.escaping import one_line
from mesh.errors import UsageError

ANSWER_CHARS_MAX = 8192
ATTEMPTS_MAX = 3


def can_ask() -> bool:
    return sys.stdin.isatty()


def ask(question: str) -> str:
    """Return one line of input, without surrounding spaces."""
    output.announce()
    sys.stderr.write(f"{one_line(question)} ")
    sys.stderr.flush()
    line = sys.stdin.readline(ANSWER_CHARS_MAX)
    if not line:
        sys.stderr.write("\n")
        raise _no_answer()
    return line.strip()


def ask_secret(question: str) -> str:
    """Return one line of input exactly as typed, without showing it."""
    output.announce()
    try:
        return getpass.getpass(f"{one_line(question)} ")
    except EOFError:
        sys.stderr.write("\n")
        raise _no_answer() from None


def confirm(question: str, *, default: bool) -> bool:
    answers = {"": default, "y": True, "yes": True, "n": False, "no": False}
    for _ in range(ATTEMPTS_MAX):
        answer = ask(f"{question} [{'Y/n' if default else 'y/N'}]").lower()
        if answer in answers:
            return answers[answer]
    raise _no_answer()


def choose(question: str, choices: Mapping[str, str]) -> str:
    """List the labels in `choices`, and return the key that the user picks by number, key or label."""
    answers: dict[str, str] = {}
    for number, (key, label) in enumerate(choices.items(), 1):
        output.note(f"  {number}. {label}", as_is=True)
        answers |= {label.lower(): key, key.lower(): key}
    answers |= {str(number): key for number, key in enumerate(choices, 1)}
    for _ in range(ATTEMPTS_MAX):
        answer = ask(f"{question} [1-{len(choices)}]").lower()
        if answer in answers:
            return answers[answer]
    raise _no_answer()


def _no_answer() -> UsageError:
    return UsageError("cancelled", why="the question got no valid answer")
