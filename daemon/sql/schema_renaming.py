"""Writes the script that renames an app's schema in the built-in engine, together with the names in its functions.

ALTER SCHEMA leaves the text of function bodies alone. The views, indexes and generated columns that call such a
function would stop working, and no backup could rebuild them.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from daemon.sql.dump.dumped_objects import OF_EXTENSIONS

CONTENTS = f"""\
SELECT proname, pg_get_functiondef(oid) FROM pg_catalog.pg_proc
WHERE pronamespace = to_regnamespace('{{0}}') AND oid NOT IN ({OF_EXTENSIONS.format("pg_proc")})
UNION ALL SELECT proname, NULL FROM pg_catalog.pg_proc WHERE pronamespace = to_regnamespace('{{0}}')
UNION ALL SELECT relname, NULL FROM pg_catalog.pg_class WHERE relnamespace = to_regnamespace('{{0}}')
UNION ALL SELECT typname, NULL FROM pg_catalog.pg_type WHERE typnamespace = to_regnamespace('{{0}}')"""  # noqa: S608
"""Lists the names in a schema, and the definitions of its user-defined functions."""

SEARCH_PATH = re.compile(r"^ SET search_path TO .*", re.M)


def qualifier_pattern(schema: str, names: Iterable[str]) -> re.Pattern[str]:
    """Match the schema in a function's text where it qualifies one of these objects. No name is quoted."""
    objects = "|".join(re.escape(name.replace('"', '""')) for name in names)
    # A body's strings can be SQL too. Requiring the name of an object spares other text, such as 'app_blog.org'.
    return re.compile(rf'\b{re.escape(schema)}(?="?\s*\.\s*"?(?:{objects})(?!\w))', re.I)


def with_search_path(definition: str, schema: str, new: str) -> str:
    """Replace an app's schema in the search path that a function sets."""
    item = re.compile(rf"'(?:{schema}|\$user)'")
    return SEARCH_PATH.sub(lambda line: item.sub(f"'{new}'", line[0]), definition)


def renaming_script(schema: str, old: str, contents: Iterable[Sequence[object]]) -> str:
    """Return the statements of one transaction that renames `schema` to `old`, given the rows of `CONTENTS`."""
    rows = list(contents)
    qualifier = qualifier_pattern(schema, (str(name) for name, _ in rows))
    statements = ["SET LOCAL check_function_bodies = off", f"ALTER SCHEMA {schema} RENAME TO {old}"]
    for definition in (str(text) for _, text in rows if text is not None):
        changed = with_search_path(qualifier.sub(old, definition), schema, old)
        if changed.splitlines()[1:] != definition.splitlines()[1:]:  # the first line has the function's own name
            statements.append(changed)
    return ";\n".join(statements)
