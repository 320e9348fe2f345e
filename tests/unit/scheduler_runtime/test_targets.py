"""The hostile app has no targets of its own, and its tests change no network but their own."""

from __future__ import annotations

import ast
import re
import subprocess
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from tests.e2e import isolation
from tests.e2e.hostile_app.src import tries
from tests.unit.scheduler_runtime.targets import remote_machine, targets

VARIABLES = [f"HOSTILE_{name.upper()}" for name in tries.Targets._fields]


def test_the_hostile_app_has_no_default_targets() -> None:
    assert not tries.Targets._field_defaults
    with pytest.raises(tries.NoTargetsError, match=", ".join(VARIABLES)):
        tries.targets_from({})
    complete = dict.fromkeys(VARIABLES, "given")
    assert set(tries.targets_from(complete)) == {"given"}
    for variable in VARIABLES:
        with pytest.raises(tries.NoTargetsError, match=f"not set: {variable}$"):
            tries.targets_from(complete | {variable: ""})


def test_no_attempt_names_an_address_or_a_path_of_the_machine() -> None:
    tree = ast.parse(Path(tries.__file__).read_text())
    fragments = {part for node in ast.walk(tree) if isinstance(node, ast.JoinedStr) for part in node.values[1:]}
    texts = [str(node.value) for node in ast.walk(tree) if isinstance(node, ast.Constant) and node not in fragments]
    named = {text for text in texts if re.match(r"[/~]|localhost|\d+\.\d+\.\d+\.\d+", text)}
    # "/proc/" precedes a given process id, and "0.0.0.0" is another way to reach a given loopback port.
    assert named == {"/proc/", "/proc/self/status", "0.0.0.0"}


@pytest.mark.parametrize("create", [targets, remote_machine])
def test_outside_its_own_namespace_a_test_skips_before_it_runs_any_command(
    create: Callable[[], AbstractContextManager[object]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(isolation, "_created", set())
    monkeypatch.setattr(subprocess, "Popen", lambda command, **_: pytest.fail(f"ran {command}"))
    with pytest.raises(pytest.skip.Exception, match="needs a network namespace of its own"), create():
        pytest.fail("the targets were created")
