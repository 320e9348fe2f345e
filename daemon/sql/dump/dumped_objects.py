"""Generates the SQL that recreates a database's extensions, enums, functions and triggers in a dump.

When it dumps a real PostgreSQL server, it includes only the objects that freecloud's SQL engine also supports.
"""

# ruff: noqa: S608 - the queries are assembled from constants

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from itertools import groupby

from mesh.dataclass import dataclass

Row = tuple[str | None, ...]
Ask = Callable[[str], Iterator[Row]]

KEPT_EXTENSIONS = "('btree_gin', 'citext', 'pg_trgm', 'pgcrypto', 'uuid-ossp')"

OF_EXTENSIONS = """\
SELECT objid FROM pg_catalog.pg_depend WHERE deptype = 'e' AND classid = 'pg_catalog.{}'::regclass"""

OWN_SCHEMAS = """\
SELECT oid FROM pg_catalog.pg_namespace WHERE nspname !~ '^pg_' AND nspname <> 'information_schema'"""

KEPT_TYPES = f"""\
SELECT unnest(ARRAY[oid, typarray]) FROM pg_catalog.pg_type
WHERE (typtype = 'e' AND oid NOT IN ({OF_EXTENSIONS.format("pg_type")}))
    OR (typname = 'citext' AND oid IN ({OF_EXTENSIONS.format("pg_type")}))"""

_SIGNATURE_TYPES = f"""\
{KEPT_TYPES}
UNION ALL SELECT oid FROM pg_catalog.pg_type WHERE typnamespace = 'pg_catalog'::regnamespace
    AND (typtype <> 'p' OR typname IN ('record', 'trigger', 'void'))
UNION ALL SELECT reltype FROM pg_catalog.pg_class WHERE relkind IN ('r', 'v', 'm')
UNION ALL SELECT typarray FROM pg_catalog.pg_type
    WHERE typrelid IN (SELECT oid FROM pg_catalog.pg_class WHERE relkind IN ('r', 'v', 'm'))"""

KEPT_FUNCTIONS = f"""\
SELECT oid FROM pg_catalog.pg_proc
WHERE pronamespace IN ({OWN_SCHEMAS}) AND oid NOT IN ({OF_EXTENSIONS.format("pg_proc")}) AND prokind = 'f'
    AND prolang IN (SELECT oid FROM pg_catalog.pg_language WHERE lanname IN ('sql', 'plpgsql')) AND prosrc <> ''
    AND ARRAY(SELECT unnest(proargtypes)) || prorettype <@ ARRAY({_SIGNATURE_TYPES})"""

KEPT_TRIGGERS = f"""\
SELECT oid FROM pg_catalog.pg_trigger WHERE tgtype & 65 = 1 AND tgconstraint = 0 AND NOT tgisinternal
    AND tgoldtable IS NULL AND tgnewtable IS NULL AND tgfoid IN ({KEPT_FUNCTIONS})"""
"""The bits of `tgtype` say FOR EACH ROW, and not INSTEAD OF."""

EXTENSIONS = f"""\
SELECT quote_ident(extname), extnamespace::regnamespace FROM pg_catalog.pg_extension
WHERE extname IN {KEPT_EXTENSIONS} {{}} ORDER BY extname"""

_APP = "CASE WHEN n.nspname ~ '^app_[a-z0-9_]+$' AND n.nspname = pg_get_userbyid({}) THEN n.nspname END"

ENUMS = f"""\
SELECT format_type(t.oid, NULL), obj_description(t.oid, 'pg_type'), {_APP.format("t.typowner")}, e.enumlabel
FROM pg_catalog.pg_type t JOIN pg_catalog.pg_namespace n ON n.oid = t.typnamespace
LEFT JOIN pg_catalog.pg_enum e ON e.enumtypid = t.oid
WHERE t.typtype = 'e' AND n.nspname !~ '^pg_' AND t.oid IN ({KEPT_TYPES})
ORDER BY n.nspname, t.typname, e.enumsortorder"""

FUNCTIONS = f"""\
SELECT p.oid,
    quote_ident(n.nspname) || '.' || quote_ident(p.proname) || '(' || pg_get_function_identity_arguments(p.oid) || ')',
    pg_get_functiondef(p.oid), obj_description(p.oid, 'pg_proc'), {_APP.format("p.proowner")},
    quote_ident(n.nspname) || '.' || quote_ident(p.proname) || '(', has_function_privilege('public', p.oid, 'EXECUTE'),
    p.prosecdef AND p.proowner NOT IN (SELECT oid FROM pg_catalog.pg_roles WHERE rolsuper)
FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
WHERE p.oid IN ({KEPT_FUNCTIONS}) ORDER BY 2"""

TRIGGERS = f"""\
SELECT tgrelid, quote_ident(tgname), pg_get_triggerdef(oid), tgenabled, obj_description(oid, 'pg_trigger')
FROM pg_catalog.pg_trigger WHERE oid IN ({KEPT_TRIGGERS}) ORDER BY tgrelid::regclass::text, tgname"""

NEEDS = """\
SELECT coalesce(r.ev_class, d.objid), coalesce(nullif(e.typrelid, 0), nullif(t.typrelid, 0), d.refobjid)
FROM pg_catalog.pg_depend d
LEFT JOIN pg_catalog.pg_rewrite r ON r.oid = d.objid AND d.classid = 'pg_catalog.pg_rewrite'::regclass
LEFT JOIN pg_catalog.pg_type t ON t.oid = d.refobjid AND d.refclassid = 'pg_catalog.pg_type'::regclass
LEFT JOIN pg_catalog.pg_type e ON e.oid = t.typelem
WHERE d.deptype = 'n' AND d.objid >= 16384
    AND d.classid IN ('pg_catalog.pg_rewrite'::regclass, 'pg_catalog.pg_proc'::regclass)"""
"""The oid of each view and function, with that of a relation or function that it needs."""

TRIGGER_STATES = {"D": "DISABLE", "R": "ENABLE REPLICA", "A": "ENABLE ALWAYS"}


@dataclass(frozen=True, slots=True)
class Definition:
    """The SQL statements that recreate one enum type or function in a dump."""

    name: str  # with its kind, as ALTER and COMMENT take it
    statements: list[str]
    app: str | None  # the app's role, if it owns the object in its own schema
    call: str = ""  # a function's qualified name and the opening parenthesis


def extensions(ask: Ask, role: str = "") -> list[str]:
    """Create the extensions. With an app's role, create only those that it can use, and their schemas."""
    usable = f"AND has_schema_privilege({literal(role)}, extnamespace, 'USAGE')" if role else ""
    statements = []
    for name, schema in ask(EXTENSIONS.format(usable)):
        if role and schema not in (role, "public", "pg_catalog"):
            statements.append(f"CREATE SCHEMA IF NOT EXISTS {schema};")
        statements.append(f"CREATE EXTENSION IF NOT EXISTS {name} WITH SCHEMA {schema};")
    return statements


def enums(ask: Ask) -> Iterator[Definition]:
    for (name, text, app), rows in groupby(list(ask(ENUMS)), key=lambda row: row[:3]):
        labels = ", ".join(literal(row[3]) for row in rows if row[3] is not None)
        yield Definition(
            f"TYPE {name}", [f"CREATE TYPE {name} AS ENUM ({labels});", *comment(f"TYPE {name}", text)], app
        )


def functions(ask: Ask) -> dict[str | None, Definition]:
    """Return the functions by oid. They are made without OR REPLACE, so that a restore overwrites none.

    Everyone may execute a new function. That is revoked if it was not so, and from a SECURITY DEFINER function that
    would gain privileges by passing to the restoring role.
    """
    found = {}
    rows = ask(FUNCTIONS) if list(ask(f"{KEPT_FUNCTIONS} LIMIT 1")) else ()
    for oid, name, definition, text, app, call, is_public, is_ordinary_definer in rows:
        create = str(definition).replace("CREATE OR REPLACE", "CREATE", 1).rstrip()
        statements = [f"{create};", *comment(f"FUNCTION {name}", text)]
        if is_public == "f" or (is_ordinary_definer == "t" and not app):
            statements.append(f"REVOKE EXECUTE ON FUNCTION {name} FROM PUBLIC;")
        found[oid] = Definition(f"FUNCTION {name}", statements, app, str(call))
    return found


def triggers(ask: Ask, tables: dict[str | None, str]) -> Iterator[str]:
    for table, name, definition, enabled, text in ask(TRIGGERS):
        if table in tables:
            yield f"{definition};"
            if enabled in TRIGGER_STATES:
                yield f"ALTER TABLE {tables[table]} {TRIGGER_STATES[enabled]} TRIGGER {name};"
            yield from comment(f"TRIGGER {name} ON {tables[table]}", text)


def needs(ask: Ask) -> dict[str | None, list[str | None]]:
    found: dict[str | None, list[str | None]] = {}
    for oid, needed in ask(NEEDS):
        if needed != oid:
            found.setdefault(oid, []).append(needed)
    return found


def comment(about: str, text: str | None) -> list[str]:
    return [] if text is None else [f"COMMENT ON {about} IS {literal(text)};"]


def tolerating(statement: str, errors: Mapping[str, str]) -> str:
    """Wrap a statement so that these conditions do not fail the script. Each has the text of its warning, or ""."""
    body = f"BEGIN\n{statement}\nEXCEPTION"
    for conditions, warning in errors.items():
        action = f"RAISE WARNING '%: %', {literal(warning)}, SQLERRM" if warning else "NULL"
        body += f"\nWHEN {conditions} THEN {action};"
    tag = "$do$"
    while tag in body:
        tag = f"{tag[:-1]}o$"
    return f"DO {tag} {body}\nEND {tag};"


def literal(text: str) -> str:
    quoted = "'" + text.replace("'", "''") + "'"
    return quoted if "\\" not in text else "E" + quoted.replace("\\", "\\\\")


def identifier(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
