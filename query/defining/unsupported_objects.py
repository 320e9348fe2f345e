"""DROP for the kinds of object that cannot be created here, such as domains and policies.

None of them exists, so DROP … IF EXISTS skips each with PostgreSQL's notice.

Source: PostgreSQL 15, `dropcmds.c` (does_not_exist_skipping), `objectaddress.c`.
"""

from __future__ import annotations

from query.defining.columns import COLLATIONS
from query.defining.draft import Draft
from query.defining.signatures import find_function, find_type, missing, require_type, type_list, type_text
from query.errors import SqlError, unsupported
from query.parse.routine_tree import DropMembers, MemberName
from query.parse.tree import TypeName
from query.resolution.casts import Context as Occasion
from query.resolution.casts import find_cast
from query.resolution.types import SPELLINGS

CALLED = {
    "domain": "type",
    "foreign data wrapper": "foreign-data wrapper",
    "statistics": "statistics object",
    "user mapping": "server",
}
"""The words that messages use for a kind, where they differ from the statement's."""

BUILT_IN = {
    "access method": ("heap", "btree", "hash", "gist", "gin", "spgist", "brin"),
    "collation": tuple(COLLATIONS),
    "language": ("internal", "c", "sql", "plpgsql"),
    "tablespace": ("pg_default", "pg_global"),
}

KEYWORD_TYPES = ("bit", "interval", "numeric", "time", "timestamp", "varchar")


def missing_object(draft: Draft, statement: DropMembers, target: MemberName) -> SqlError:
    """Make the error that says that an object does not exist, or that the name belongs to something else."""
    kind, name = statement.kind, ".".join(target.name)
    types = target.arguments or ()
    if name in BUILT_IN.get(kind, ()):
        return unsupported(f"dropping the built-in {kind} {name}")
    match kind:
        case "procedure" | "aggregate":
            return _missing_routine(draft, statement, target)
        case "domain" if find_type(draft, types[0]) is not None:
            return SqlError("42809", f'"{name}" is not a domain')
        case "foreign table":
            if draft.find(target.name) is not None:
                return SqlError("42809", f'"{target.name[-1]}" is not a foreign table')
            return missing(draft, target.name, "42704", f'foreign table "{target.name[-1]}" does not exist')
        case "policy" | "rule":
            draft.relation(target.on)
            of = "table" if kind == "policy" and not statement.if_exists else "relation"
            return SqlError("42704", f'{kind} "{name}" for {of} "{".".join(target.on)}" does not exist')
        case "cast":
            source, result = (require_type(draft, each) for each in types)
            if find_cast(source, result, Occasion.IMPLICIT) is not None:
                return unsupported("dropping a built-in cast")
            named = map(_as_parsed, types) if statement.if_exists else map(draft.shown_type, (source, result))
            return SqlError("42704", "cast from type {} to type {} does not exist".format(*named))
        case "operator":
            for each in types:
                require_type(draft, each)
            return missing(draft, target.name, "42883", f"operator {name} does not exist")
        case "transform":
            require_type(draft, types[0])
            return SqlError("42704", f'transform for type {_as_parsed(types[0])} language "{name}" does not exist')
    method = f' for access method "{target.method}"' if target.method else ""
    return missing(draft, target.name, "42704", f'{CALLED.get(kind, kind)} "{name}" does not exist{method}')


def _missing_routine(draft: Draft, statement: DropMembers, target: MemberName) -> SqlError:
    kind, name = statement.kind, ".".join(target.name)
    try:
        found = find_function(draft, target, kind)
    except SqlError as error:
        if error.sqlstate != "42883":
            return error
        what = skipped_function(kind, target) if statement.if_exists else error.what.replace("function", kind, 1)
        return SqlError("42883", what)
    if found is None:
        return unsupported(f"dropping the built-in function {name}")
    shown = f"{name}({type_list(draft, found.signature)})"
    what = f"{shown} is not a procedure" if kind == "procedure" else f"function {shown} is not an aggregate"
    return SqlError("42809", what)


def skipped_function(kind: str, target: MemberName) -> str:
    return f"{kind} {'.'.join(target.name)}({','.join(map(_as_parsed, target.arguments or ()))}) does not exist"


def _as_parsed(type_: TypeName) -> str:
    """Write a type as PostgreSQL's notices do: SQL's keywords have become names in `pg_catalog`."""
    name = ".".join(type_.name)
    if name in SPELLINGS or name in KEYWORD_TYPES:
        return f"pg_catalog.{SPELLINGS.get(name, name)}{'[]' * bool(type_.dimensions)}"
    return type_text(type_)
