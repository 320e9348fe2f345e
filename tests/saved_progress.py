"""The progress of a long run, saved on disk so that the run can continue after an interruption.

The file starts with a digest of the code that ran, and is valid only for that code.
"""

from __future__ import annotations

import ast
import hashlib
import json
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Self

ROOT = Path(__file__).parents[1]


def made_of(beginnings: Sequence[str]) -> list[Path]:
    """Every file of this project that these lead to by imports, wherever in a file that is done.

    Args:
        beginnings: Patterns of paths. What is imported by a name that is worked out wants one of its own.
    """
    found: set[Path] = set()
    waiting = [path for pattern in beginnings for path in ROOT.glob(pattern)]
    while waiting:
        path = waiting.pop()
        if path not in found:
            found.add(path)
            waiting += _imported_by(path) if path.suffix == ".py" else ()
    return sorted(found)


def _imported_by(path: Path) -> Iterator[Path]:
    for node in ast.walk(ast.parse(path.read_bytes())):
        if isinstance(node, ast.Import):
            names = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom) and node.module is not None:
            names = [node.module, *(f"{node.module}.{alias.name}" for alias in node.names)]
        else:
            continue
        for name in names:
            parts = name.split(".")
            packages = [ROOT.joinpath(*parts[:depth], "__init__.py") for depth in range(1, len(parts) + 1)]
            yield from (file for file in (*packages, ROOT.joinpath(*parts).with_suffix(".py")) if file.is_file())


def code_digest(beginnings: Sequence[str]) -> str:
    """Equal as long as what these lead to does the same."""
    total = hashlib.blake2b(sys.version.encode(), digest_size=16)
    for path in made_of(beginnings):
        total.update(f"{path.relative_to(ROOT)} {path.stat().st_size}\n".encode())
        total.update(path.read_bytes())
    return total.hexdigest()


class KeptLines:
    """One file of results, a line of JSON each; begun anew when the code is another one.

    Args:
        path: Where.
        code: What tells one code from another.
    """

    def __init__(self, path: Path, code: str) -> None:
        head = json.dumps({"code": code})
        lines = path.read_text().splitlines() if path.exists() else []
        self.lines = tuple(self._read(lines[1:])) if lines[:1] == [head] else ()
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("".join(f"{line}\n" for line in [head, *map(json.dumps, self.lines)]))
        self._file = path.open("a", buffering=1)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._file.close()

    def add(self, line: Mapping[str, object]) -> None:
        """Keep one more."""
        self._file.write(json.dumps(line) + "\n")

    @staticmethod
    def _read(lines: list[str]) -> Iterator[dict[str, Any]]:
        for line in lines:
            try:
                yield json.loads(line)
            except ValueError:
                return  # cut off when the run was killed
