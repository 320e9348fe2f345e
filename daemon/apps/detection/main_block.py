"""Creates the tables of a Python app that does so only under `if __name__ == "__main__"`, which no server runs."""

from __future__ import annotations

import re

from daemon.apps.detection.migration_scripts import only_creates_tables
from daemon.apps.detection.project import Project
from daemon.apps.detection.sources import read_sources

CALLS_MAX = 10

_MAIN_BLOCK = re.compile(r"""(?m)^if +__name__ *== *["']__main__["'] *:""")
_CALL = re.compile(r"[ \t]++(?P<call>(?P<function>[\w.]++)\((?:(?:bind=)?(?P<argument>[\w.]++))?\))\s*+(?:#.*)?", re.A)
_BRANCH = re.compile(r"[ \t]++(if|elif|else|except|match|for|while|def)\b")
_DEFINED = re.compile(r"(?m)^(?:(\w++) *+[:=]|(?:def|class) (\w++))")
_IMPORTED = re.compile(r"(?m)^(?:from \S++ )?import (\([^()]*+\)|.*+)")
_DEFINITION = re.compile(r"(?m)^(?=(?:def|async def|class|if) |@)")


def table_calls(project: Project, path: str) -> dict[str, list[str]]:
    """Return the calls in a module's main block that create missing tables, each with the module's names in it."""
    module, *blocks = _MAIN_BLOCK.split(project.text(path))
    lines = "".join(blocks).split("\n")
    first_branch = next((index for index, line in enumerate(lines) if _BRANCH.match(line)), len(lines))
    calls = [(index, found) for index, line in enumerate(lines) if (found := _CALL.fullmatch(line))]
    defined, chosen = _top_level_names(module), {}
    for index, found in calls[:CALLS_MAX]:
        names = [name.partition(".")[0] for name in (found["function"], found["argument"]) if name]
        if not defined.issuperset(names):
            continue
        function = found["function"].rpartition(".")[2]
        # A function that runs only under a condition may not be repeatable.
        if function == "create_all" or (index < first_branch and _is_table_function(project, function)):
            chosen[found["call"]] = names
    return chosen


def _top_level_names(module: str) -> set[str]:
    """Return the names that a module assigns, defines or imports outside any block."""
    names = {assigned or defined for assigned, defined in _DEFINED.findall(module)}
    for imported in _IMPORTED.findall(re.sub(r"#.*", "", module)):
        for entry in imported.strip("()").split(","):
            names.update(entry.split()[-1:])  # the last word of `a as b`
    return names


def _is_table_function(project: Project, name: str) -> bool:
    if not re.search(r"db|database|table|schema", name, re.IGNORECASE):
        return False
    blocks = (block for text in read_sources(project, "python").values() for block in _DEFINITION.split(text))
    bodies = [block for block in blocks if block.startswith(f"def {name}(")]
    return bool(bodies) and all(only_creates_tables(project, body) for body in bodies)
