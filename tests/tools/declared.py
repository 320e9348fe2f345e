"""What stands in the code for others to say or to ask: every codec, every method, every kind of tunnel."""

from __future__ import annotations

import ast
import importlib
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import Any

from mesh.link.methods import Method
from mesh.names import Role
from mesh.versioned import Codec
from tests.tools.docs import PACKAGES, ROOT


@cache
def sources() -> dict[Path, str]:
    """The text of each file of the program."""
    return {path: path.read_text() for package in PACKAGES for path in sorted((ROOT / package).rglob("*.py"))}


@cache
def codecs() -> tuple[Codec, ...]:
    """Each once, with all its kinds: other modules than its own may add some."""
    modules = [module for word in ("mesh.versioned", ".message(") for module, _ in _modules_with(word)]
    return tuple({value: None for module in modules for value in vars(module).values() if isinstance(value, Codec)})


@cache
def methods() -> dict[str, Method[Any, Any]]:
    """By their names on the wire, in order; the names of their constants are not unique."""
    found: dict[str, Method[Any, Any]] = {}
    for module, _ in _modules_with("Method"):
        for value in vars(module).values():
            if isinstance(value, Method) and found.setdefault(value.name, value) is not value:
                raise AssertionError(f"two methods are called {value.name}")
    return dict(sorted(found.items()))


@cache
def tunnels() -> dict[str, Role]:
    """The role that each kind asks, in order."""
    found = {}
    for module, text in _modules_with(".register_tunnel("):
        for node in ast.walk(ast.parse(text)):
            match node:
                case ast.Call(ast.Attribute(attr="register_tunnel"), [ast.Name(kind), ast.Attribute(attr=role), _]):
                    found[getattr(module, kind)] = Role[role]
    return dict(sorted(found.items()))


def _modules_with(word: str) -> Iterator[tuple[ModuleType, str]]:
    for path, text in sources().items():
        if word in text:
            yield importlib.import_module(".".join(path.relative_to(ROOT).with_suffix("").parts)), text
