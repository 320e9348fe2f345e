"""The `--exclude` patterns of a transfer. They act like a .gitignore file at the top of the transferred folder."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from pathlib import PurePath

from daemon.apps.source.git.patterns import Rule, is_malformed, parse_rules
from mesh.errors import UsageError


class Excludes:
    """Matches the paths in a transferred folder against the user's gitignore-style `--exclude` patterns.

    Args:
        names: The folder's names, as typed and as in the bucket. A pattern may begin with one, or with `./`,
            because shell completion and the command's own output spell paths that way.

    Raises:
        UsageError: A pattern is empty or malformed. Ignoring it would transfer or delete what the user meant to spare.
    """

    def __init__(self, patterns: Sequence[str], names: Iterable[str] = ()) -> None:
        tops = {PurePath(name).as_posix() + "/" for name in (*names, ".")}
        self._rules: list[Rule] = []
        for pattern in patterns:
            self._rules += _parse(pattern)
            negation, path = "!" * pattern.startswith("!"), pattern.removeprefix("!")
            for top in tops:
                for spelling in (top, f"./{top}"):
                    if path.startswith(spelling) and (below := path.removeprefix(spelling)).strip("/"):
                        self._rules += _parse(f"{negation}/{below}")

    def matches(self, path: str, *, is_folder: bool) -> bool:
        """Return whether the patterns name this path, which is relative to the folder. Its parents are not checked."""
        encoded = os.fsencode(path)
        rule = next((rule for rule in reversed(self._rules) if rule.matches(encoded, is_folder)), None)
        return rule is not None and not rule.negated

    def covers(self, path: str) -> bool:
        """Return whether a path or one of its parents is excluded. The path of a folder ends in a slash."""
        if not self._rules:
            return False
        parts = [part for part in path.split("/") if part not in ("", ".")]
        return any(
            self.matches("/".join(parts[:count]), is_folder=count < len(parts) or path.endswith("/"))
            for count in range(1, len(parts) + 1)
        )


def _parse(pattern: str) -> list[Rule]:
    """Parse one pattern, or the lines of an ignore file as `--exclude "$(cat .gitignore)"` passes them."""
    text = pattern.removeprefix("\ufeff")
    if text.startswith("#") and "\n" not in text:
        text = "\\" + text
    if not text.strip():
        raise UsageError("--exclude is empty", hint="give a pattern such as '*.tmp', or omit the flag")
    rules = parse_rules(os.fsencode(text))
    if any(is_malformed(rule.glob) for rule in rules):
        why = "it has an unclosed bracket, an unknown character class or a trailing backslash"
        raise UsageError(f"invalid --exclude pattern {pattern!r}", why=why, hint="write \\[ for a literal bracket")
    return rules
