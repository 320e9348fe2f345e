"""Inputs that are kept: each takes a branch that none before it took. One file a target, a bytes literal a line.

`grow` looks for more of them: it follows the lines of the parsers' files, and keeps an input that goes from one line to
another as none has gone yet. Source: AFL's edge coverage (Zalewski, technical whitepaper, §1).
"""

from __future__ import annotations

import ast
import importlib
import json
import random
import sys
import tempfile
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from types import CodeType, FrameType
from typing import Any

import coverage

from tests.fuzz.targets import ROOT, Target
from tests.tools.declared import codecs

FOLDER = Path(__file__).with_name("inputs")
Step = tuple[CodeType, int, int]


def kept(target: Target) -> tuple[bytes, ...]:
    """The examples, and what was found since."""
    path = FOLDER / f"{target.name}.txt"
    found = path.read_text().splitlines() if path.exists() else ()
    return (*target.examples, *(ast.literal_eval(line) for line in found))


def keep(target: Target, inputs: Iterable[bytes]) -> None:
    """Write what `kept` reads, examples left out."""
    FOLDER.mkdir(exist_ok=True)
    own = dict.fromkeys(each for each in inputs if each not in target.examples)
    (FOLDER / f"{target.name}.txt").write_text("".join(f"{each!r}\n" for each in own))


def files_of(target: Target) -> set[str]:
    return {str(ROOT / file) for file in target.parsers}


def forget(target: Target) -> None:
    """Have its parsers do again what they do only once, or their branches would depend on what ran before."""
    for file in target.parsers:
        for value in vars(importlib.import_module(file.removesuffix(".py").replace("/", "."))).values():
            if hasattr(value, "cache_clear"):
                value.cache_clear()
    if "mesh/codegen.py" in target.parsers:
        for codec in codecs():
            for cls, kind in codec._by_class.items():
                kind.encode, kind.decode = codec._encode_first, codec._decode_first(cls)


def grow(target: Target, count: int, rng: random.Random) -> tuple[bytes, ...]:
    """Try so many changes of what is known; returns all that is worth keeping."""
    forget(target)
    follower = Follower(files_of(target))
    found = [each for each in kept(target) if follower.goes_anew(target.parse, each) or each in target.examples]
    for _ in range(count):
        candidate = target.another(found, rng)
        if follower.goes_anew(target.parse, candidate):
            found.append(candidate)
    return tuple(found)


class Follower:
    """Knows every step from line to line that was ever taken in these files."""

    def __init__(self, files: set[str]) -> None:
        self._files = files
        self._known: set[Step] = set()
        self._taken: set[Step] = set()

    def goes_anew(self, parse: Callable[[bytes], object], raw: bytes) -> bool:
        """Run it; whether it took a step for the first time."""
        self._taken = set()
        sys.settrace(self._enter)
        try:
            parse(raw)
        finally:
            sys.settrace(None)
        is_new = not self._taken <= self._known
        self._known |= self._taken
        return is_new

    def _enter(self, frame: FrameType, event: str, argument: Any) -> Any:
        if frame.f_code.co_filename not in self._files:
            return None
        code, before, taken = frame.f_code, 0, self._taken

        def step(frame: FrameType, event: str, argument: Any) -> Any:
            nonlocal before
            taken.add((code, before, frame.f_lineno))
            before = frame.f_lineno
            return step

        return step


@dataclass(frozen=True, slots=True)
class Branches:
    """Of one file."""

    file: str
    taken: int
    missing: tuple[str, ...]  # from which line to which

    @property
    def total(self) -> int:
        return self.taken + len(self.missing)


def branches(target: Target) -> list[Branches]:
    """Of each file of its parsers, by what is kept alone."""
    forget(target)
    tracer = coverage.Coverage(branch=True, config_file=False, data_file=None, include=sorted(files_of(target)))
    inputs = kept(target)
    tracer.start()
    for each in inputs:
        target.parse(each)
    tracer.stop()
    with tempfile.NamedTemporaryFile(suffix=".json") as out:
        tracer.json_report(outfile=out.name, morfs=sorted(files_of(target)))
        report = json.loads(Path(out.name).read_text())["files"]
    functions = {Path(path).resolve(): found["functions"] for path, found in report.items()}
    return [_counted(file, functions[ROOT / file], others.split()) for file, others in target.parsers.items()]


def _counted(file: str, functions: dict[str, Any], left_out: list[str]) -> Branches:
    counted = [
        found for name, found in functions.items() if name and not any(f".{each}." in f".{name}." for each in left_out)
    ]
    missing = tuple(f"{begin}→{end}" for found in counted for begin, end in found["missing_branches"])
    return Branches(file, sum(found["summary"]["covered_branches"] for found in counted), missing)
