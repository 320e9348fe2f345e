"""Prints the lowest allowed version of each direct dependency, as pip constraints.

It needs only the standard library, so that it can run before anything is installed.
"""

import re
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]
PROJECTS = ("pyproject.toml", "sdk/python/pyproject.toml")


def declared(project_file: str) -> list[str]:
    """List a project's requirements, including those of its extras."""
    project = tomllib.loads((ROOT / project_file).read_text())["project"]
    extras = project.get("optional-dependencies", {}).values()
    return [*project["dependencies"], *(line for extra in extras for line in extra)]


def lower_bounds() -> dict[str, str]:
    """Return the lower bound of each package. The daemon and the SDK are tested together, so they must agree."""
    bounds: dict[str, str] = {}
    for line in (line for project_file in PROJECTS for line in declared(project_file)):
        found = re.match(r"([\w.-]+)>=([\w.]+)", line)
        if found is None:
            raise ValueError(f"the requirement {line!r} does not begin with a lower bound, as in NAME>=VERSION")
        name, version = found[1].lower(), found[2]
        if bounds.setdefault(name, version) != version:
            raise ValueError(f"{name} has two lower bounds: {bounds[name]} and {version}")
    return bounds


if __name__ == "__main__":
    for name, version in lower_bounds().items():
        print(f"{name}=={version}")
