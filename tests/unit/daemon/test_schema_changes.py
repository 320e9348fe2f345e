"""A deploy that changes a Prisma or Drizzle schema without migrations applies the change safely, or is refused."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from consensus.ledger.records import ReleaseState
from daemon.apps.detection.first_tables import FIRST_TABLES, PRISMA_PUSH
from daemon.deploys.steps import inferred_migration
from daemon.deploys.steps.inferred_migration import check_file_schema, without_second_creation
from mesh.errors import RefusedError
from scheduler.manifest.drafts import AppYaml, Draft
from scheduler.manifest.manifest_reader import parse

CREATE = "npx drizzle-kit generate && npx drizzle-kit migrate"
DRIZZLE = """import { pgTable, text } from "drizzle-orm/pg-core";
const shared = { owner: text("owner") };
export const notes = pgTable("notes", { body: text("body"), ...shared });
"""
PRISMA = 'generator client {\n  provider = "prisma-client-js"\n}\nmodel Note {\n  id Int @id\n}\n'
SOURCES = {
    "drizzle": {"db/schema.ts": DRIZZLE},
    "moved and reformatted": {
        "schema.js": DRIZZLE.replace('"', "'").replace("...shared", "// who\n...shared,")
        + "export type Note = typeof notes.$inferSelect;\nexport const form = createInsertSchema(notes);",
        "server.js": "",
    },
    "new column": {"db/schema.ts": DRIZZLE.replace("...", 'title: text("title"), ...')},
    "new column on one line": {"db/schema.ts": DRIZZLE.replace("...", "title: text(), ...").replace("\n", " ")},
    "one line": {"db/schema.ts": DRIZZLE.replace("\n", " ")},
    "shared column": {"db/schema.ts": DRIZZLE.replace('"owner"', '"author"')},
    "no table": {"db/schema.ts": DRIZZLE.partition("export")[0]},
    "prisma": {"schema.prisma": PRISMA},
    "other generator": {"schema.prisma": PRISMA.replace("-js", "")},
    "new field": {"schema.prisma": PRISMA.replace("@id", "@id\n  body String?")},
}


@pytest.fixture
def deploy(tmp_path, monkeypatch):
    """Return the arguments for a deploy of an app whose tables are from a source, and whose last release has failed."""

    async def count_tables(services, app):
        return 1

    async def fetch_source(bundle, *, deadline):
        assert bundle in SOURCES

    async def unpack(bundle, folder):
        for name, text in SOURCES[bundle].items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)

    def arguments(lines, old, new):
        releases = {("web", 1): SimpleNamespace(bundle=old), ("web", 2): SimpleNamespace(bundle=new)}
        app = SimpleNamespace(current=2, previous_stable=1, state=ReleaseState.FAILED)
        services = SimpleNamespace(
            ledger=SimpleNamespace(state=SimpleNamespace(apps={"web": app}, releases=releases)),
            scheduler=SimpleNamespace(fetch_source=fetch_source),
            bundles=SimpleNamespace(unpack=unpack),
            home=SimpleNamespace(checkouts=tmp_path),
        )
        text = f"name: web\n{lines}\n"
        return services, Draft(parse(text), text, AppYaml(text), releases["web", 2]), new

    monkeypatch.setattr(inferred_migration, "count_tables", count_tables)
    return arguments


def detected(command):
    return f"command: node server.js\ndatabase: true\nrelease_command: {command}\n{FIRST_TABLES}"


@pytest.mark.parametrize(
    ("command", "old", "new", "runs"),
    [
        (CREATE, "drizzle", "moved and reformatted", ""),
        (CREATE, "drizzle", "one line", ""),
        (PRISMA_PUSH, "prisma", "other generator", ""),
        (PRISMA_PUSH, "prisma", "new field", PRISMA_PUSH),
    ],
)
async def test_only_a_changed_prisma_schema_is_pushed_again(deploy, command, old, new, runs):
    draft = await without_second_creation(*deploy(detected(command), old, new))
    assert draft.manifest.release_command == runs


@pytest.mark.parametrize("new", ["new column", "new column on one line", "shared column", "no table"])
async def test_a_changed_drizzle_schema_is_refused(deploy, new):
    with pytest.raises(RefusedError, match=r"the schema in db/schema\.ts has changed"):
        await without_second_creation(*deploy(detected(CREATE), "drizzle", new))


async def test_a_changed_schema_is_refused_for_a_sqlite_file_that_is_kept(deploy):
    lines = f'command: "(test -s a.db || {{ {CREATE}; }}) && node server.js"'
    with pytest.raises(RefusedError, match="has changed"):
        await check_file_schema(*deploy(lines, "drizzle", "new column"))
    await check_file_schema(*deploy(lines, "drizzle", "moved and reformatted"))
    await check_file_schema(*deploy(lines + "\nvolumes: {}", "drizzle", "new column"))
