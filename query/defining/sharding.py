"""Apply the sharding options of CREATE and ALTER TABLE, and reject DDL that a sharded table does not support."""

from __future__ import annotations

from dataclasses import fields, replace

from query.catalog.definitions import DIRECTORY, HASH, HOME_GROUP, RANGE, Column, Distribution, ShardedTable, Table
from query.defining.columns import find_column, with_column
from query.defining.constraints import query_of, table_text
from query.defining.draft import Draft
from query.defining.plan_types import Verify
from query.defining.shard_values import KEY_TYPES, RANGE_TYPES, default_directory, read_directory, read_step
from query.errors import SqlError
from query.parse.table_tree import ShardOptions
from query.parse.written import quoted
from query.resolution.types import format_type

STRATEGIES = (HASH, RANGE, DIRECTORY)
OPTIONS = ("shard_key", "shard_by", "shard_step", "shard_map")

COPY_HINT = "Create a new table, copy the rows with INSERT ... SELECT, and rename it."
MAP_HAS_ROWS = "55000"


def shard_new_table(draft: Draft, table: Table, options: ShardOptions) -> Table:
    """Shard a new table as its WITH clause says, or else as `freecloud.default_sharding` says."""
    made = _sharded(draft, table, _checked(options)) if options else _by_default(draft, table)
    draft.put(made)
    return made


def with_required_key(table: Table, options: ShardOptions) -> Table:
    """Make the shard key NOT NULL, because CREATE TABLE AS has no syntax for that."""
    column = find_column(table, dict(options).get("shard_key", ""))
    return table if column is None else with_column(table, replace(column, not_null=True))


def set_sharding(draft: Draft, table: Table, options: ShardOptions, *, reset: bool) -> None:
    """Convert a whole table, or change the directory of a sharded one."""
    given = _checked(options, has_values=not reset)
    if not isinstance(table, ShardedTable):
        if not reset:
            draft.put(_sharded(draft, table, given))
        return
    if reset and given.keys() != {"shard_map"}:
        raise _refused(f'cannot reset the sharding of table "{table.name}"')
    column, strategy = table.columns[table.shard_key - 1], table.distribution.strategy
    if given.get("shard_key", column.name) != column.name:
        raise _refused(f'cannot change the shard key of table "{table.name}"')
    if _strategy(given, strategy) != strategy:
        raise _refused(f'cannot change the sharding strategy of table "{table.name}"')
    _check_fit(given, strategy)
    if "shard_step" in given and read_step(column, given["shard_step"]) != table.shard_step:
        raise _refused(f'cannot change the shard step of table "{table.name}"')
    if "shard_map" in given:
        directory = () if reset else read_directory(column, given["shard_map"], draft.context.settings)
        _change_directory(draft, table, replace(table, directory=directory))


def refuse_retyping(table: Table, column: str) -> None:
    """Raise if the table is sharded: its holders store the values in the form of the present type."""
    if isinstance(table, ShardedTable):
        raise _refused(f'cannot alter type of column "{column}" of sharded table "{table.name}"')


def refuse_nullable_key(table: Table, column: Column) -> None:
    """Raise if the column is the table's shard key."""
    if isinstance(table, ShardedTable) and column.number == table.shard_key:
        raise _refused(f'cannot drop NOT NULL from shard key "{column.name}" of table "{table.name}"')


def refuse_lost_key(draft: Draft, before: Table) -> None:
    """Raise if the draft has dropped this table's shard key, directly or by CASCADE."""
    if isinstance(before, ShardedTable) and draft.catalog.table(before.oid).columns[before.shard_key - 1].dropped:
        name = before.columns[before.shard_key - 1].name
        raise _refused(f'cannot drop shard key "{name}" of table "{before.name}"')


def _refused(what: str) -> SqlError:
    return SqlError("0A000", what, hint=COPY_HINT)


def _checked(options: ShardOptions, *, has_values: bool = True) -> dict[str, str]:
    given: dict[str, str] = {}
    for name, value in options:
        if name not in OPTIONS:
            hint = f"The sharding parameters are {', '.join(OPTIONS)}."
            raise SqlError("22023", f'unrecognized parameter "{name}"', hint=hint)
        if name in given:
            raise SqlError("22023", f'parameter "{name}" specified more than once')
        if has_values and not value:
            raise SqlError("22023", f'parameter "{name}" requires a value')
        given[name] = value
    return given


def _strategy(given: dict[str, str], default: str) -> str:
    strategy = given.get("shard_by", default).lower()
    if strategy not in STRATEGIES:
        what = f'invalid value for parameter "shard_by": "{given["shard_by"]}"'
        raise SqlError("22023", what, hint=f"Available values: {', '.join(STRATEGIES)}.")
    return strategy


def _check_fit(given: dict[str, str], strategy: str) -> None:
    for name, needed in (("shard_step", RANGE), ("shard_map", DIRECTORY)):
        if name in given and strategy != needed:
            raise SqlError("22023", f'parameter "{name}" requires shard_by = {needed}')


def _sharded(draft: Draft, table: Table, given: dict[str, str]) -> ShardedTable:
    if draft.temporary:
        raise SqlError("0A000", f'cannot shard temporary table "{table.name}"')
    strategy = _strategy(given, HASH)
    if "shard_key" not in given:
        hint = "Add shard_key = COLUMN to the parameters."
        raise SqlError("22023", f'cannot shard table "{table.name}" without a shard key', hint=hint)
    _check_fit(given, strategy)
    column = _key(draft, table, given["shard_key"], strategy)
    made = _with_key(table, column, strategy)
    if strategy == RANGE:
        step = read_step(column, given.get("shard_step", ""), draft.context.sharding.step)
        return replace(made, shard_step=step)
    return replace(made, directory=read_directory(column, given.get("shard_map", "{}"), draft.context.settings))


def _key(draft: Draft, table: Table, name: str, strategy: str) -> Column:
    column = find_column(table, name)
    if column is None:
        hint = "A shard key is a single column." if "," in name else ""
        raise SqlError("42703", f'column "{name}" named in shard_key does not exist', hint=hint)
    if column.type not in (RANGE_TYPES if strategy == RANGE else KEY_TYPES):
        what = f'column "{name}" of type {format_type(column.type)} cannot be a {strategy} shard key'
        others = "" if strategy == RANGE else "text, varchar, uuid, "
        hint = f"Use a column of type smallint, integer, bigint, {others}date, timestamp or timestamptz."
        raise SqlError("42804", what, hint=hint)
    if not column.not_null:
        hint = "Declare the column NOT NULL."
        if draft.before.find(table.oid) is not None:
            hint = f"Run ALTER TABLE {draft.shown(table)} ALTER COLUMN {quoted(name)} SET NOT NULL first."
        raise SqlError("42P16", f'shard key "{name}" of table "{table.name}" must be NOT NULL', hint=hint)
    return column


def _with_key(table: Table, column: Column, strategy: str) -> ShardedTable:
    whole = ShardedTable(**{field.name: getattr(table, field.name) for field in fields(Table)})
    return replace(whole, distribution=Distribution(strategy, (HOME_GROUP,)), shard_key=column.number)


def _by_default(draft: Draft, table: Table) -> Table:
    """Shard by the first suitable column of the primary key. A key that has no ranges is hashed."""
    wanted = draft.context.sharding
    columns = (table.columns[number - 1] for key in table.keys if key.primary for number in key.columns)
    column = next((each for each in columns if each.type in KEY_TYPES), None)
    if wanted.strategy not in STRATEGIES or draft.temporary or column is None:
        return table
    if wanted.strategy == RANGE and column.type in RANGE_TYPES:
        return replace(_with_key(table, column, RANGE), shard_step=read_step(column, "", wanted.step))
    if wanted.strategy == DIRECTORY:
        directory = default_directory(column, wanted.directory, draft.context.settings)
        return replace(_with_key(table, column, DIRECTORY), directory=directory)
    return _with_key(table, column, HASH)


def _change_directory(draft: Draft, old: ShardedTable, new: ShardedTable) -> None:
    """Require that no row has a value whose entry changes, because nothing would move that row."""
    values = sorted({entry.text for entry in set(old.directory) ^ set(new.directory)})
    if not values:
        return
    draft.put(new)
    if not isinstance(draft.before.find(old.oid), ShardedTable):
        return
    key = quoted(old.columns[old.shard_key - 1].name)
    listed = ", ".join("'" + value.replace("'", "''") + "'" for value in values)
    query = query_of(f"SELECT {key} FROM {table_text(draft, old)} WHERE {key} IN ({listed}) LIMIT 1")
    what = f'cannot change the shard_map entry of a value that has rows in table "{old.name}"'
    hint = "The new shard_map replaces the old one, so repeat the entries that stay."
    draft.steps.append(Verify(query, SqlError(MAP_HAS_ROWS, what, hint=hint), key, "has rows.", is_early=True))
