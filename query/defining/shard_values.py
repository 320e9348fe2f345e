"""Parse and format the table options `shard_step` (a key range's width) and `shard_map` (key values to shard names)."""

from __future__ import annotations

import json
import re

from query.catalog.definitions import RANGE, Column, DirectoryEntry, ShardedTable
from query.context.settings import DEFAULT_SETTINGS, Settings
from query.defining.plan_types import DEFAULT_STEP
from query.errors import SqlError
from query.shards.keys import key_bytes
from query.types import DATE, INT2, INT4, INT8, INTERVAL, TEXT, TIMESTAMP, TIMESTAMPTZ, UUID, VARCHAR
from query.values.calendar import DAY_US
from query.values.codecs import codec_of
from query.values.intervals import pack, unpack

INTEGERS = frozenset((INT2, INT4, INT8))
RANGE_TYPES = INTEGERS | {DATE, TIMESTAMP, TIMESTAMPTZ}
KEY_TYPES = RANGE_TYPES | {TEXT, VARCHAR, UUID}

STEP_MAX = 2**63 - 1
ENTRIES_MAX = 1000
NAMES_MAX = 64
VALUE_BYTES_MAX = 256

DEFAULT_MAP = "freecloud.default_shard_map"

SHARD_NAME = re.compile(r"[a-z][a-z0-9_-]{0,62}")
MAP_HINT = """Use a JSON object from key values to shard names, such as '{"de": "eu", "fr": "eu"}'."""


def _invalid(name: str, detail: str, hint: str = "") -> SqlError:
    return SqlError("22023", f'invalid value for parameter "{name}"', detail=detail, hint=hint)


def shard_options(table: ShardedTable) -> dict[str, str]:
    """Return the storage parameters that shard another table in the same way."""
    column, strategy = table.columns[table.shard_key - 1], table.distribution.strategy
    options = {"shard_by": strategy, "shard_key": column.name}
    if strategy == RANGE:
        options["shard_step"] = _step_text(column, table.shard_step)
    if table.directory:
        options["shard_map"] = json.dumps({entry.text: entry.shard for entry in table.directory}, ensure_ascii=False)
    return options


def _step_text(column: Column, step: int) -> str:
    if column.type in INTEGERS:
        return str(step)
    days, microseconds = (step, 0) if column.type == DATE else divmod(step, DAY_US)
    return codec_of(INTERVAL).write_text(pack(0, days, microseconds), -1, DEFAULT_SETTINGS)


def read_step(column: Column, text: str, default: int = DEFAULT_STEP) -> int:
    """Return a range's width in the units of the key's stored form.

    Without a text it is `default` for an integer key, and one day for the others.
    """
    if column.type in INTEGERS:
        if text and not (re.fullmatch(r" *[0-9]{1,19} *", text) and 0 < int(text) <= STEP_MAX):
            raise _invalid("shard_step", f'The step of an integer key must be a positive bigint, not "{text}".')
        return int(text) if text else default
    step = _microseconds(text) if text else DAY_US
    if column.type != DATE:
        return step
    if step % DAY_US:
        raise _invalid("shard_step", f'The step of a date key must be a whole number of days, not "{text}".')
    return step // DAY_US


def _microseconds(text: str) -> int:
    hint = "Use an interval with a unit, such as '1 day' or '6 hours'."
    if re.fullmatch(r"[-+0-9.\s]+", text):
        raise _invalid("shard_step", f'The step "{text}" has no unit.', hint)
    try:
        months, days, microseconds = unpack(codec_of(INTERVAL).read_text(text, -1, DEFAULT_SETTINGS))
    except SqlError as error:
        raise _invalid("shard_step", f'The step "{text}" is not an interval.', hint) from error
    step = (30 * months + days) * DAY_US + microseconds
    if not 0 < step <= STEP_MAX:
        raise _invalid("shard_step", f'The step must be positive and shorter than 292,000 years, not "{text}".')
    return step


def read_directory(column: Column, text: str, settings: Settings) -> tuple[DirectoryEntry, ...]:
    """Return the entries of a `shard_map`, sorted by value."""
    entries = []
    for value, shard in read_pairs(text, "shard_map"):
        try:
            entries.append(_entry(column, value, shard, settings))
        except SqlError as error:
            raise _invalid("shard_map", f'A value does not fit shard key "{column.name}": {error.what}.') from error
    return _distinct(entries, "shard_map")


def default_directory(column: Column, text: str, settings: Settings) -> tuple[DirectoryEntry, ...]:
    """Return the entries of `freecloud.default_shard_map` whose values have the key's type."""
    entries = []
    for value, shard in read_pairs(text or "{}", DEFAULT_MAP):
        try:
            entries.append(_entry(column, value, shard, settings))
        except SqlError as error:
            if not error.sqlstate.startswith("22"):  # the setting serves keys of all types
                raise
    return _distinct(entries, DEFAULT_MAP)


def check_setting(name: str, value: str) -> None:
    """Raise if this is `freecloud.default_shard_map` and the value is not a directory."""
    if name.lower() == DEFAULT_MAP and value:
        read_pairs(value, DEFAULT_MAP)


def read_pairs(text: str, name: str) -> tuple[tuple[str, str], ...]:
    """Return the values and shard names of a directory that is written as a JSON object."""
    try:
        pairs = json.loads(text.removeprefix("\ufeff"), object_pairs_hook=tuple)
    except (ValueError, RecursionError) as error:
        raise _invalid(name, "The value is not valid JSON.", MAP_HINT) from error
    if not isinstance(pairs, tuple) or not all(isinstance(shard, str) for _, shard in pairs):
        raise _invalid(name, "The value is not a JSON object of strings.", MAP_HINT)
    if len(pairs) > ENTRIES_MAX:
        raise _invalid(name, f"The map has {len(pairs)} entries; the limit is {ENTRIES_MAX}.")
    if (names := len({shard for _, shard in pairs})) > NAMES_MAX:
        raise _invalid(name, f"The map names {names} shards; the limit is {NAMES_MAX}.")
    for value, shard in pairs:
        if not SHARD_NAME.fullmatch(shard):
            hint = "A shard name starts with a letter and has up to 63 lowercase letters, digits, - and _."
            raise _invalid(name, f"{json.dumps(shard[:80])} is not a shard name.", hint)
        if re.search("[\0\ud800-\udfff]", value):
            raise _invalid(name, "A value contains a NUL character or an unpaired surrogate.")
        if (size := len(value.encode())) > VALUE_BYTES_MAX:
            raise _invalid(name, f"A value has {size} bytes; the limit is {VALUE_BYTES_MAX}.")
    return pairs


def _entry(column: Column, value: str, shard: str, settings: Settings) -> DirectoryEntry:
    codec = codec_of(column.type)
    stored = codec.read_text(value, column.typmod, settings)
    return DirectoryEntry(key_bytes(stored), codec.write_text(stored, column.typmod, DEFAULT_SETTINGS), shard)


def _distinct(entries: list[DirectoryEntry], name: str) -> tuple[DirectoryEntry, ...]:
    found: dict[bytes, DirectoryEntry] = {}
    for entry in entries:
        if found.setdefault(entry.key, entry) != entry:
            raise _invalid(name, f'The value "{entry.text}" is mapped to two shards.')
    return tuple(found[key] for key in sorted(found))
