"""The calls of google-re2 that the shared modules make, on top of `re`.

A node needs RE2 because it reads other people's patterns. The SDK reads only its user's Dockerfile and .dockerignore.
"""

from __future__ import annotations

import re
from collections.abc import Callable

error = re.error
escape = re.escape


class Options:
    log_errors = False
    dot_nl = False


class _Pattern:
    """Matches UTF-8 by character, as RE2 does."""

    def __init__(self, expression: bytes, options: Options) -> None:
        self._compiled = re.compile(expression.decode(), re.DOTALL if options.dot_nl else re.NOFLAG)

    def fullmatch(self, text: bytes) -> re.Match[str] | None:
        return self._compiled.fullmatch(text.decode())


compile = _Pattern  # noqa: A001


def sub(expression: str, replacement: str | Callable[[re.Match[str]], str], text: str, count: int) -> str:
    return re.sub(expression, replacement, text, count=count)
