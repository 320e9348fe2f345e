"""Picks the line that says why a command failed, from the output of a build, a release command or an app. No I/O.

The last lines are rarely it: package managers, supervisors and runtimes add their own reports of the failure.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

LINE_CHARACTERS_MAX = 1000

_LABEL = re.compile(r"^(?:\[\d{1,2}\] |[\w@./-]+:(?:build|start|dev)[\w-]*: |\S+ (?:build|start|dev): )")
"""The prefix that concurrently, Turborepo and pnpm give to the lines of each script."""

_NPM_ERROR = re.compile(r"npm (?:error|ERR!) ?(?:(?:\d{3}|notarget|network|enoent)\b)? *")
_NOISE = re.compile(
    r"\W*$|at |code:? |errno:? |syscall:? |path |A complete log|command failed|note: |hint: |info Visit|Node\.js v|"
    r"npm (?:warn|WARN|notice)|WARNING: |warning |\[notice\]|errors: |error: (?:subprocess-exited|metadata-generation)|"
    r"error Command failed|ELIFECYCLE|ERROR: ResolutionImpossible|× |╰─>|"
    r"Lifecycle script |Failed at the |command sh -c|workspace \S+$|location /|ERR_PNPM_RECURSIVE_\w+_FAIL|"
    r"error: script \".*\" exited|Bun v\d|Exit status \d|Failed$|make(?:\[\d+\])?: \*\*\*|\[nodemon\]|"
    r".* exited with code\b|--> Sending SIG|ERROR +run failed|ERROR: command finished with error|Found \d+ errors?\b|"
    r"> (?:Build failed because|Build error occurred)|>? *\d+ +[|│]|gunicorn\.errors\.HaltServer|"
    r"\(node:\d+\) |\(Use `node"
)
_TRACEBACK = "Traceback (most recent call last)"
_DJANGO_CHECK = re.compile(r"\S+: \([\w.]+\.E\d{3}\) ")  # below a heading that names no cause
_COMPILER = re.compile(
    r"\S+(?:\(\d+,\d+\):|:\d+:\d+(?::| -)) (?:fatal )?(?i:error)\b|\S+\.go:\d+:\d+: |error\[E\d+\]|✘ \[ERROR\]"
)
_EXCEPTION = re.compile(
    r"(?:\[?cause\]?: \w*[eE]rror|[\w.]*(?:Error|Exception)(?: \[\w+\])?|django\.core\.exceptions\.\w+|Type error)"
    r":(?: |$)|(?:\S*/)?(?:ba|da)?sh: .*(?:not found|Permission denied)$|Module not found: "
)
_ERROR_PREFIX = re.compile(r"(?:ERROR|error|fatal|panic): ")
_NPM_CAUSE = re.compile(r"Missing script|No matching version|Could not |Not Found - ")
_ERROR_WORD = re.compile(r"error|\bERR_|not found|no such file|cannot |could not |failed|out of memory", re.IGNORECASE)
_COMPLAINT = re.compile(r"\b(?:missing|required|invalid|not set|not defined|must be)\b", re.IGNORECASE)
_HEADING = re.compile(r":$|\d+ validation errors? for \w+$")
_LIST_LINES = 5


def failed_line(output: Iterable[str], errors: Iterable[str] = ()) -> str:
    """Return the line that best explains a failure, or "" if none looks like an error.

    Args:
        errors: The lines of `output` that an app wrote to stderr. The last of them is better than a guess.
    """
    own, from_npm, raised = _without_noise(output)

    def matching(pattern: re.Pattern[str]) -> list[int]:
        return [at for at, text in enumerate(own) if pattern.match(text)]

    certain = matching(_DJANGO_CHECK) or matching(_COMPILER)[:1] or sorted([*raised, *matching(_EXCEPTION)])
    if found := certain or matching(_ERROR_PREFIX):
        at = found[-1]
        sequel = _LIST_LINES if own[at].endswith(("[", "{")) else 1 if _HEADING.search(own[at]) else 0
        return " ".join(own[at : at + 1 + sequel])
    if named := [text for text in from_npm if _NPM_CAUSE.search(text)]:
        return named[0]
    if stderr := _without_noise(errors)[0]:
        return _guess(stderr, _ERROR_WORD) or stderr[-1]
    return _guess(own, _ERROR_WORD) or next(iter(from_npm), "") or _guess(own, _COMPLAINT)


def without_prefix(line: str) -> str:
    """Remove the word with which npm or pip marks an error."""
    return line[prefix.end() :] if (prefix := _NPM_ERROR.match(line)) else line.removeprefix("ERROR: ")


def _without_noise(output: Iterable[str]) -> tuple[list[str], list[str], list[int]]:
    """Return the command's own lines, those of npm, and the places of the own lines that end a Python traceback."""
    own, from_npm, raised = list[str](), list[str](), list[int]()
    indent = None  # of the traceback that has not named its exception yet
    for line in (_LABEL.sub("", each[:LINE_CHARACTERS_MAX]) for each in output):
        prefix = _NPM_ERROR.match(line.strip())
        text = line.strip()[prefix.end() if prefix else 0 :]
        is_raised = indent is not None and bool(text) and len(line) - len(line.lstrip()) <= indent
        indent = len(line) - len(line.lstrip()) if text.startswith(_TRACEBACK) else None if is_raised else indent
        if not _NOISE.match(text) and (prefix or indent is None):
            raised += [len(own)] * (is_raised and not prefix)
            (from_npm if prefix else own).append(line.strip())
    return own, from_npm, raised


def _guess(lines: Sequence[str], words: re.Pattern[str]) -> str:
    """Return the last line with one of these words, or the next one if it ends with a colon."""
    at = max((at for at, text in enumerate(lines) if words.search(text)), default=None)
    return "" if at is None else lines[at + (lines[at].endswith(":") and at + 1 < len(lines))]
