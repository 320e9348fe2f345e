"""The findings about a compose file, each with its file and line: refusals, ignored keys and notices."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager

from mesh.dataclass import dataclass
from mesh.errors import UsageError

PROBLEMS_SHOWN_MAX = 50

EVERY_OPTIONAL = "unsupported"
"""In `--without`, stands for all optional keys that the files have now, except labels that restrict access."""


@dataclass(frozen=True, slots=True)
class Place:
    file: str  # relative to the source
    line: int  # counted from 1

    def __str__(self) -> str:
        return f"{printable(self.file)}:{self.line}"


@dataclass(frozen=True, slots=True)
class Problem:
    """One reason to refuse a project. It never contains the value of a variable."""

    place: Place
    key: str  # such as "services.web.privileged"; "" if the problem is in the file's syntax
    what: str
    hint: str = ""
    optional: str = ""  # the key's name in `--without`, if the project can be deployed without it

    def __str__(self) -> str:
        key, hint = f"{self.key}: " if self.key else "", f" ({self.hint})" if self.hint else ""
        return printable(f"{self.place}: {key}{self.what}{hint}")


@dataclass(frozen=True, slots=True)
class Ignored:
    """A key that has no effect on a mesh."""

    place: Place
    service: str  # "" outside `services`
    key: str  # such as "restart" or "deploy.placement"


class ComposeError(UsageError):
    """All problems of a project. `why` has one line for each."""

    code = "compose.invalid"

    def __init__(self, problems: Iterable[Problem]) -> None:
        self.problems = tuple(sorted(dict.fromkeys(problems), key=lambda each: (each.place.file, each.place.line)))
        count = len(self.problems)
        lines = [str(problem) for problem in self.problems[:PROBLEMS_SHOWN_MAX]]
        lines += [f"and {count - len(lines)} more"] if count > len(lines) else []
        names = [*dict.fromkeys(each.optional for each in self.problems if each.optional)][:PROBLEMS_SHOWN_MAX]
        hint = ""
        if names:
            flags = " ".join(f"--without {shlex.quote(name)}" for name in names)
            hint = f"if the program can do without {'these keys' if names[1:] else 'this key'}, add `{flags}`"
            hint += f", or `--without {EVERY_OPTIONAL}` for all of them" * (
                len(names) > 1 and not any(map(_is_label, names))
            )
        what = f"the compose project has {count} problem{'s' * (count != 1)}"
        super().__init__(what, why="\n".join(lines), hint=hint)


class Report:
    """Collects findings, so that all problems are reported together."""

    def __init__(self) -> None:
        self.problems: list[Problem] = []
        self.ignored: list[Ignored] = []
        self.notices: list[str] = []
        self.checked: set[str] = set()  # the top-level definitions whose keys were checked
        self.may_leave_out: Callable[[str], bool] = lambda name: False
        self.left_out: set[str] = set()

    @contextmanager
    def collecting(self) -> Iterator[None]:
        """Record a `ComposeError` of the block, and continue after it."""
        try:
            yield
        except ComposeError as error:
            self.problems += error.problems

    def refuse(self, place: Place, key: str, what: str, hint: str = "") -> None:
        self.problems.append(Problem(place, key, what, hint))

    def unsupported(self, place: Place, key: str, what: str, hint: str = "", *, item: str = "") -> None:
        """Refuse a key, or one item of its list, unless the user does without it. The caller skips it either way.

        This is only for a key that gives a container more than it gets by default, and for a proxy's labels.
        """
        name = printable(key.removeprefix("services.") + f"={item[:200]}" * bool(item))
        if self.may_leave_out(name):
            self.left_out.add(name)
            self.note(place, f"left out {name}, which is not supported; whatever needs it will not work")
        else:
            self.problems.append(Problem(place, key, what, hint, name))

    def note(self, place: Place | None, text: str) -> None:
        self.notices.append(printable(text if place is None else f"{place}: {text}"))

    def check(self) -> None:
        if self.problems:
            raise ComposeError(self.problems)


def refusal(place: Place, key: str, what: str, hint: str = "") -> ComposeError:
    return ComposeError([Problem(place, key, what, hint)])


def is_named(name: str, without: Collection[str]) -> bool:
    """Check whether `--without` names an optional key: exactly, by the list that it is in, or as one of all."""
    if name in without or name.partition("=")[0] in without:
        return True
    return EVERY_OPTIONAL in without and not _is_label(name)


def _is_label(name: str) -> bool:
    return name.partition("=")[0].endswith(".labels")


def printable(text: str) -> str:
    """Escape line breaks and the characters that a terminal would interpret."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text)
