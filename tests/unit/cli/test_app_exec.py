"""Which commands `apps exec` gives a terminal unasked, and which flags it refuses together."""

from __future__ import annotations

import pytest

from cli.commands.app_exec import is_interactive
from cli.main import run
from mesh.errors import UsageError


@pytest.mark.parametrize(
    "command",
    ["bash", "/bin/sh -l", "python3.11", "node", "vim a.py", "python manage.py dbshell", "flask --app web shell"],
)
def test_shells_and_repls_are_interactive(command: str) -> None:
    assert is_interactive(command.split())


@pytest.mark.parametrize(
    "command", ["env", "cat shell", "bash -c ls", "python job.py", "python manage.py migrate", "top -b -n1"]
)
def test_other_commands_are_not(command: str) -> None:
    assert not is_interactive(command.split())


@pytest.mark.parametrize("flags", [["-i", "-n"], ["-t", "-T"], ["--json", "-i"], ["--json", "-t"]])
def test_contradicting_flags_are_refused(flags: list[str]) -> None:
    with pytest.raises(UsageError, match=r"not allowed with|cannot be used with"):
        run(["apps", "exec", *flags, "web", "--", "sh"])
