"""The lint rule that finds a module's name in a string."""

from pathlib import Path

import pytest

from tests.tools.import_contracts import mentions


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ('PROGRAM = (sys.executable, "-m", "cli.service.hooks")', ["cli.service.hooks"]),
        ('import_module(f"cli.{name}")', ["cli.{name"]),
        ('script = "python -m cli.main up"', ["cli.main"]),
        ('BUILDERS = ("@angular/cli.json", "fastapi-cli.toml", "cli", "bench.cli.run")', []),
    ],
)
def test_only_modules_of_the_package_are_found(tmp_path: Path, line: str, found: list[str]) -> None:
    (path := tmp_path / "module.py").write_text(f'"""A module."""\n{line}\n')
    assert mentions("cli", tmp_path) == [f"{path}:2: {name}" for name in found]
