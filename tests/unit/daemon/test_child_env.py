"""Python processes that freecloud starts never import from the current directory."""

from __future__ import annotations

import ast
import re

import pytest

from daemon.base.child_env import child_env
from tests.unit.test_house import name, sources


@pytest.mark.parametrize(
    ("given", "kept"),
    [("", None), (".", None), (":/opt/lib", "/opt/lib"), ("/a::src:/b:", "/a:/b"), ("/a:/b", "/a:/b")],
)
def test_only_absolute_entries_of_pythonpath_are_passed_on(given: str, kept: str | None) -> None:
    environment = child_env({"PYTHONPATH": given, "LANG": "C"})
    assert environment.get("PYTHONPATH") == kept
    assert environment.keys() <= {"PYTHONPATH", "LANG"}
    assert environment["LANG"] == "C"


def unsafe_commands(source: str) -> list[int]:
    """Return the lines that run `python -m` or `python -c` without -P or -I, as an argument list or in a script."""
    lines = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.List | ast.Tuple):
            words = [item.value if isinstance(item, ast.Constant) else None for item in node.elts]
            is_shell = bool(words) and (words[0] == "/bin/sh" or getattr(node.elts[0], "id", "") == "shell")
            runs_python = "-m" in words or ("-c" in words and not is_shell and None in words)
            if runs_python and not {"-P", "-I"} & set(words):
                lines.append(node.lineno)
        elif isinstance(node, ast.Constant) and re.search(r'"\$\w+(/bin/python)?" -[mc] ', str(node.value)):
            lines.append(node.lineno)
    return lines


def test_the_check_recognises_unsafe_commands() -> None:
    assert unsafe_commands('[sys.executable, "-m", "daemon"]') == [1]
    assert unsafe_commands('(python, "-c", SCRIPT)') == [1]
    assert unsafe_commands("""'"$1" -m venv "$2"'""") == [1]
    assert not unsafe_commands('[sys.executable, "-P", "-m", "daemon"], ("/bin/sh", "-c", line)')


def test_no_python_is_started_with_the_current_directory_on_its_path() -> None:
    texts = {name(path): text for path in sources() if re.search(r"-[mc]\b", text := path.read_text())}
    own = {path: text for path, text in texts.items() if "/catalog/entries/" not in path}  # those run as apps
    assert not [f"{path}:{line}" for path, text in own.items() for line in unsafe_commands(text)]
