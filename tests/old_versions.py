"""Earlier versions from the project's history, unpacked into a folder or loaded into this process."""

from __future__ import annotations

import builtins
import subprocess
import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from types import ModuleType
from typing import Any

RELEASED = "9701af0df39049877ba4f365546af05105291bdc"
"""The first release, at feature level 12."""

SECOND_RELEASE = "a037972864d20ee45ed888a8648d00dddac160d7"
"""The second release, at feature level 21."""

THIRD_RELEASE = "354acc73ade5f16da3532b186a085c57570ffb23"
"""Version 0.2.0, at feature level 29."""

FOURTH_RELEASE = "aafe687d86652969dd06d27042c6ba6c3a92bcc6"
"""The commit of version 0.3.0, at feature level 30, that wrote its fixtures."""

LAST_RELEASE, LAST_VERSION = "ec103fb00599d83b9f6d8a3ff98d31f6761317c9", "0.3.0"
"""The only release that runs in one mesh with the current version."""

BEFORE_FILES = "cffb4766023f9848d8ee2846c6631d62030aabc1"
"""The last program that knows nothing of buckets."""

BEFORE_VERSIONS = "61aeed0344ce89a053e91b115f768081126d4e3d"
"""The last one that knows nothing of old versions."""

BEFORE_GROUPS = "d449bddc61dbe40126b4617e723db9ecfce87a90"
"""The last one whose buckets all lie in the ledger."""

BEFORE_AUTOSCALING = "fbd262e74469adcc71863210d0e2205fc10257e7"
"""The last version at feature level 17."""

ROOT = Path(__file__).parents[1]


class NoHistory(Exception):
    """This checkout is a shallow one, or none of git's."""


def unpack(folder: Path, commit: str) -> dict[str, str]:
    """Put that program into a new folder; returns what makes a command, and the daemon that it starts, that one."""
    folder.mkdir()
    packed = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True)
    if packed.returncode:
        raise NoHistory(f"the project's history does not reach back to {commit[:10]}: {packed.stderr.decode()}")
    subprocess.run(["tar", "x", "-C", folder], input=packed.stdout, check=True)
    return {"PYTHONPATH": str(folder), "PYTHONSAFEPATH": "1", "PYTHONDONTWRITEBYTECODE": ""}


class Beside:
    """An unpacked program in this process. Its text is as it was; its imports lead to its own modules.

    Those keep names of their own for good, instead of standing in for today's for a while: a codec looks up the types
    of a message by the name of its module when it first meets one, and would find today's.

    Args:
        folder: Where it lies, for as long as it is used.
        name: What the names of its modules begin with.
        shared: Modules of today that it gets in place of its own.
    """

    def __init__(self, folder: Path, name: str, shared: Sequence[str] = ()) -> None:
        self._name = name
        self._packages = {path.parent.name for path in folder.glob("*/__init__.py")}
        self._builtins = {**vars(builtins), "__import__": self._import}
        root = sys.modules[name] = ModuleType(name)
        root.__path__ = [str(folder)]
        sys.modules.update({f"{name}.{each}": import_module(each) for each in shared})
        sys.meta_path.insert(0, self)

    def module(self, name: str) -> Any:
        """Its module of this name."""
        return import_module(f"{self._name}.{name}")

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path) if name.startswith(f"{self._name}.") else None
        if spec is not None and spec.origin is not None:
            spec.loader = _Loader(name, spec.origin, self._builtins)
        return spec

    def _import(
        self, name: str, globals_: Any = None, locals_: Any = None, names: Sequence[str] = (), level: int = 0
    ) -> Any:
        package = name.partition(".")[0]
        if level or package not in self._packages:
            return __import__(name, globals_, locals_, names, level)
        found = __import__(f"{self._name}.{name}", globals_, locals_, names)
        return found if names else self.module(package)


class _Loader(SourceFileLoader):
    def __init__(self, name: str, path: str, its_builtins: dict[str, Any]) -> None:
        super().__init__(name, path)
        self._builtins = its_builtins

    def exec_module(self, module: ModuleType) -> None:
        vars(module)["__builtins__"] = self._builtins
        super().exec_module(module)
