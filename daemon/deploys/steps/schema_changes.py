"""Finds out whether a deploy changes the Prisma or Drizzle schema from which an app's tables were created."""

from __future__ import annotations

import os
import re
import tempfile
from pathlib import Path

import trio

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Release, ReleaseState
from daemon.base.clock import deadline_in
from daemon.deploys.components import AppComponents
from scheduler.agent.closed_folders import remove_tree

FETCH_S = 600.0
FILE_BYTES_MAX = 4 << 20

_CODE = re.compile(r"\.[cm]?[jt]s$")
_FROM_DRIZZLE = re.compile(r"drizzle-orm/(pg|sqlite|mysql)-core")
_TOKEN = re.compile(r"""//.*|/\*(?s:.*?)\*/|"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'|`[^`]*`|\w+|\S""")
_STATEMENT = re.compile(
    r"(?m)(?:^|;[ \t]*)(?=(?:export|import|const|let|type|interface|model|enum|view|generator|datasource)\b)"
)
_NOT_A_TABLE = re.compile(
    r"(export )?(import|interface|generator|datasource|type \w+ *[=<]|"
    r"const \w+\s*=\s*(relations\(|create(Insert|Select|Update)Schema\(|z\s*\.))"
)


def has_tables_of(state: LedgerState, app: str) -> Release | None:
    """Return the latest release that has run successfully, so that its schema is that of the tables."""
    record = state.apps.get(app)
    if record is None:
        return None
    return state.releases.get((app, record.current if record.state is ReleaseState.STABLE else record.previous_stable))


async def changed_file(services: AppComponents, old_bundle: str, new_bundle: str) -> str:
    """Return a file of the schema that differs between two sources, or "" if they describe the same tables."""
    if old_bundle == new_bundle:
        return ""
    return difference(await _schema_in(services, old_bundle), await _schema_in(services, new_bundle))


def difference(old: dict[str, str], new: dict[str, str]) -> str:
    """Return the file of a definition that only one of two results of `read_schema` has, or ""."""
    files = [file for definition, file in new.items() if definition not in old]
    files += [file for definition, file in old.items() if definition not in new]
    return files[0] if files else ""


async def _schema_in(services: AppComponents, bundle: str) -> dict[str, str]:
    await services.scheduler.fetch_source(bundle, deadline=deadline_in(FETCH_S))
    folder = await trio.to_thread.run_sync(_scratch, services.home.checkouts)
    try:
        await services.bundles.unpack(bundle, folder / "source")
        return await trio.to_thread.run_sync(read_schema, folder / "source")
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(remove_tree, folder)


def _scratch(checkouts: Path) -> Path:
    checkouts.mkdir(mode=0o711, exist_ok=True)
    return Path(tempfile.mkdtemp(prefix="schema-", dir=checkouts))


def read_schema(source: Path) -> dict[str, str]:
    """Return the file of each definition in a source's schema. A definition has no comments and no layout. Blocks."""
    definitions: dict[str, str] = {}
    for folder, folders, files in os.walk(source):
        folders[:] = sorted(name for name in folders if name != "node_modules")
        for path in (Path(folder, name) for name in sorted(files)):
            if not (path.suffix == ".prisma" or _CODE.search(path.name)) or path.is_symlink():
                continue
            with path.open("rb") as file:
                text = file.read(FILE_BYTES_MAX).decode(errors="replace")
            if path.suffix == ".prisma" or _FROM_DRIZZLE.search(text):
                definitions |= dict.fromkeys(_definitions(text), str(path.relative_to(source)))
    return definitions


def _definitions(text: str) -> list[str]:
    definitions = []
    for statement in _STATEMENT.split(text):
        tokens = [token for token in _TOKEN.findall(statement) if not token.startswith(("//", "/*"))]
        if tokens and not _NOT_A_TABLE.match(statement):
            definitions.append(" ".join(token.replace("'", '"') for token in tokens if token not in (",", ";")))
    return definitions
