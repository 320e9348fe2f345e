"""A contract type for import-linter, whose own contracts do not see a module that is named in a string."""

from __future__ import annotations

import re
from pathlib import Path

from grimp import ImportGraph
from importlinter import Contract, ContractCheck, fields, output

ROOT = Path(__file__).resolve().parents[2]


def mentions(package: str, folder: Path) -> list[str]:
    """Return the place of each name of one of the package's modules in the folder's Python files."""
    name = re.compile(rf"(?<![\w./-]){re.escape(package)}\.[a-z_{{][\w.]*")
    return [
        f"{path}:{number}: {found[0]}"
        for path in sorted(folder.rglob("*.py"))
        for number, line in enumerate(path.read_text().split("\n"), 1)
        if (found := name.search(line))
    ]


class UnnamedPackage(Contract):
    """No other root package names a module of `package`, as it would for `python -m` or `import_module`."""

    package = fields.StringField()

    def check(self, graph: ImportGraph, verbose: bool) -> ContractCheck:
        others = [each for each in self.session_options["root_packages"] if each != self.package]
        found = [place for other in others for place in mentions(self.package, ROOT / other)]
        return ContractCheck(kept=not found, metadata={"found": found})

    def render_broken_contract(self, check: ContractCheck) -> None:
        for place in check.metadata["found"]:
            output.print_error(place, bold=False)
