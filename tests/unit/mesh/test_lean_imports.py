"""Lean imports free what no node reads, and change nothing else. They cannot be undone, so each test has a process."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

MODULE = '''
"""A module."""
from __future__ import annotations
from typing import TypedDict

class Answer(TypedDict):
    """The API's description."""
    size: int

class Outer:
    class Inner:
        @property
        def size(self) -> int:
            """A property."""
            return 1

    @classmethod
    def make(cls, text: str = "default") -> str:
        """A method."""
        return text

def same_as_its_docstring() -> str:
    "word"
    return "word"

def refuse() -> None:
    assert False, "kept"
'''


def run_lean(folder: Path, code: str) -> str:
    (folder / "sample.py").write_text(MODULE)
    start = f"import sys; sys.path.append({str(folder)!r}); from mesh.loop.lean_imports import *; enable_lean_imports()"
    done = subprocess.run([sys.executable, "-c", f"{start}\n{code}"], capture_output=True, text=True, check=False)
    return (done.stdout + done.stderr).strip()


def test_functions_lose_annotations_and_docstrings(tmp_path: Path) -> None:
    code = "import sample\nfor f in sample.Outer.make, sample.Outer.Inner.size.fget: print(f.__annotate__, f.__doc__)"
    assert run_lean(tmp_path, code).split() == ["None"] * 4


def test_classes_keep_what_the_schemas_are_made_from(tmp_path: Path) -> None:
    code = "import sample, typing; print(sample.Answer.__doc__, typing.get_type_hints(sample.Answer))"
    assert run_lean(tmp_path, code) == "The API's description. {'size': <class 'int'>}"


def test_functions_behave_as_before(tmp_path: Path) -> None:
    printed = run_lean(tmp_path, "from sample import *; print(same_as_its_docstring(), Outer.make()); refuse()")
    assert printed.startswith("word default\n") and printed.endswith("AssertionError: kept")
    assert "line 27, in refuse" in printed


def test_the_bytecode_cache_stays_whole_for_other_programs(tmp_path: Path) -> None:
    run_lean(tmp_path, "sys.dont_write_bytecode = False; import sample")
    [cached] = (tmp_path / "__pycache__").iterdir()
    assert b"A method." in cached.read_bytes()


def test_the_compressors_are_left_out_of_shutil_but_can_be_imported(tmp_path: Path) -> None:
    code = "import_shutil_alone(); import trio; print('lzma' in sys.modules)\n"
    code += "import lzma; print(lzma.decompress(lzma.compress(b'text')))"
    assert run_lean(tmp_path, code) == "False\nb'text'"
