"""Generates the parts of the Python SDK that have their source elsewhere. `make docs` runs it.

freecloud/_sync/       freecloud/_async/ without `async` and `await`
freecloud/documents/   the response types of daemon.documents that the SDK refers to
freecloud/_shared/     the definitions of the server's packages that the SDK imports, and all that they use

The SDK imports such a definition from `freecloud._shared.NAME`, where `SHARED` maps NAME to the original module.
"""

from __future__ import annotations

import ast
import re
import shutil
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SDK = ROOT / "sdk" / "python"
PACKAGE = SDK / "src" / "freecloud"
FOLDERS = {
    "_sync": "The synchronous client.",
    "_shared": "Code that the SDK shares with the CLI, such as the selection of a project's files.",
    "documents": "The types of the API's responses.",
}
SHARED = {
    module.rpartition(".")[2]: module
    for module in (
        "daemon.apps.source.deploy_request",
        "daemon.apps.source.container_manifest",
        "daemon.apps.source.deployed_app",
        "daemon.apps.source.detection",
        "daemon.apps.source.identity",
        "daemon.apps.source.manifest_file",
        "daemon.apps.source.uploads",
        "daemon.apps.compose.names",
        "daemon.apps.detection.container_app",
        "daemon.apps.detection.project",
        "daemon.apps.detection.stored_settings",
        "daemon.client",
        "daemon.sending",
        "mesh.secret_files",
        "mesh.text_files",
    )
}
REPLACED = {"mesh.errors": "freecloud.errors", "mesh.dataclass": "dataclasses"}
OURS = ("consensus", "daemon", "mesh", "scheduler")
RENAMED = (
    (r"import re2\b.*", "from freecloud import _re2 as re2"),
    (r"\.stable_code\b", ".code"),
    (r"\berror\.why\b", "error.cause"),
)
SYNCHRONOUS = (
    (r"\basync (def|with|for)\b", r"\1"),
    (r"\bawait ", ""),
    (r"\bAwaitable\[(\w+)\]", r"\1"),
    (r"\bAwaitable, ", ""),
    (r"\b__a(enter|exit|iter|next)__", r"__\1__"),
    (r"\ba(close|next|iter_raw)\b", r"\1"),
    (r"(?:\b|(?<=Stop))Async(?=[A-Z])", ""),
    (r"(?:\b|(?<=handle_))async_", ""),
    (r"\._async\b", "._sync"),
)


def _header(source: str) -> str:
    return f"# Generated from {source} by `make docs`. Do not edit.\n"


def _path(module: str) -> Path:
    return ROOT / (module.replace(".", "/") + ".py")


def _target(module: str) -> str:
    """Return the name of a module's copy."""
    if module.startswith("daemon.documents."):
        return module.replace("daemon", "freecloud", 1)
    last = module.rpartition(".")[2]
    return "freecloud._shared." + (last if SHARED.get(last) == module else "_".join(module.split(".")[-2:]))


@cache
def _statements(module: str) -> list[ast.stmt]:
    return ast.parse(_path(module).read_text()).body


def _defined(statement: ast.stmt) -> list[str]:
    if isinstance(statement, ast.FunctionDef | ast.ClassDef):
        return [statement.name]
    if isinstance(statement, ast.Assign | ast.AnnAssign | ast.AugAssign):
        targets = statement.targets if isinstance(statement, ast.Assign) else [statement.target]
        return [node.id for target in targets for node in ast.walk(target) if isinstance(node, ast.Name)]
    return []


def _imports(statements: list[ast.stmt]) -> Iterator[ast.ImportFrom]:
    return (node for statement in statements for node in ast.walk(statement) if isinstance(node, ast.ImportFrom))


def _used(statements: list[ast.stmt], imports: list[ast.ImportFrom]) -> Iterator[tuple[str, str]]:
    """Yield the imported definitions that the statements use, as (module, name)."""
    nodes = [node for statement in statements for node in ast.walk(statement)]
    names = {node.id for node in nodes if isinstance(node, ast.Name)}
    for each in imports:
        for alias in each.names:
            if (local := alias.asname or alias.name) not in names:
                continue
            yield each.module, alias.name
            for node in nodes:
                if isinstance(node, ast.Attribute) and getattr(node.value, "id", None) == local:
                    yield f"{each.module}.{alias.name}", node.attr


def _needed() -> dict[str, set[str]]:
    """Return the definitions to copy, by module."""
    pending = []
    for path in PACKAGE.rglob("*.py"):
        if path.parent.name not in FOLDERS:
            statements = ast.parse(path.read_text()).body
            for module, name in _used(statements, list(_imports(statements))):
                folder, _, last = module.rpartition(".")
                if folder == "freecloud._shared":
                    pending.append((SHARED[last], name))
                elif folder == "freecloud.documents":
                    pending.append((f"daemon.documents.{last}", name))
    needed: dict[str, set[str]] = defaultdict(set)
    while pending:
        module, name = pending.pop()
        is_ours = module.split(".")[0] in OURS and module not in REPLACED and _path(module).exists()
        if not is_ours or name in needed.get(module, ()):
            continue
        needed[module].add(name)
        statements = _statements(module)
        found = [each for each in statements if name in _defined(each)]
        assert found, f"{module} does not define {name}"
        names = {node.id for each in found for node in ast.walk(each) if isinstance(node, ast.Name)}
        pending += [(module, other) for each in statements for other in _defined(each) if other in names]
        pending += _used(found, list(_imports([each for each in statements if not _defined(each)] + found)))
    return needed


def _rewritten(found: re.Match[str]) -> str:
    """Point an import at the copies."""
    indent, module, names = found.groups()
    if module in REPLACED or _path(module).exists():
        return f"{indent}from {REPLACED.get(module) or _target(module)} import {names}"
    lines = []
    for name, _, alias in (each.partition(" as ") for each in names.split(", ")):
        folder, _, last = _target(f"{module}.{name}").rpartition(".")
        lines.append(f"{indent}from {folder} import {last} as {alias or name}")
    return "\n".join(lines)


def _copy(module: str, names: set[str]) -> str:
    """Return a module without the definitions that are not needed. Ruff removes the imports that they leave."""
    lines, kept, start, is_kept = _path(module).read_text().splitlines(keepends=True), [], 0, True
    for statement in _statements(module):
        if not isinstance(statement, ast.Expr):  # a docstring shares the fate of the definition before it
            is_kept = not _defined(statement) or bool(names.intersection(_defined(statement)))
        kept += lines[start : statement.end_lineno] if is_kept else []
        start = statement.end_lineno
    text = re.sub(rf"(?m)^( *)from ((?:{'|'.join(OURS)})[\w.]*) import (.*)", _rewritten, "".join(kept))
    for pattern, replacement in RENAMED:
        text = re.sub(pattern, replacement, text)
    return _header(_path(module).relative_to(ROOT).as_posix()) + text


def generate() -> dict[str, str]:
    """Return the text of each generated file, by its path in the package."""
    files = {f"{folder}/__init__.py": f'"""{text} Generated by `make docs`."""\n' for folder, text in FOLDERS.items()}
    for module, names in _needed().items():
        files[_target(module).removeprefix("freecloud.").replace(".", "/") + ".py"] = _copy(module, names)
    for path in (PACKAGE / "_async").glob("[a-z]*.py"):
        text = path.read_text()
        for pattern, replacement in SYNCHRONOUS:
            text = re.sub(pattern, replacement, text)
        files[f"_sync/{path.name}"] = _header(f"freecloud/_async/{path.name}") + text
    with tempfile.TemporaryDirectory() as folder:
        for name, text in files.items():
            Path(folder, name).parent.mkdir(exist_ok=True)
            Path(folder, name).write_text(text)
        ruff = [sys.executable, "-m", "ruff"]
        options = ["--quiet", "--no-cache", "--config", str(ROOT / "pyproject.toml"), folder]
        subprocess.run([*ruff, "check", "--fix", "--select", "F401,I,UP037", *options], check=True, cwd=ROOT)
        for name in files:
            path = Path(folder, name)
            path.write_text(path.read_text().replace("if TYPE_CHECKING:\n    pass\n", ""))
        subprocess.run([*ruff, "check", "--fix", "--select", "F401,I", *options], check=True, cwd=ROOT)
        subprocess.run([*ruff, "format", *options], check=True, cwd=ROOT)
        return {name: Path(folder, name).read_text() for name in files}


def write() -> None:
    files = generate()
    for folder in FOLDERS:
        shutil.rmtree(PACKAGE / folder, ignore_errors=True)
        (PACKAGE / folder).mkdir()
    for name, text in files.items():
        (PACKAGE / name).write_text(text)


if __name__ == "__main__":
    write()
