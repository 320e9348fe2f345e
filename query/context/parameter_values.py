"""PostgreSQL's configuration parameters, and the validation of their values.

`parameters.tsv` is generated from a real server (`tests/tools/postgres_parameters.py`). Most parameters concern its
storage or planner and have no effect here. Applications set them anyway, so they are accepted and validated.

Source: PostgreSQL 15, `guc.c` (parse_and_validate_value, convert_to_base_unit, convert_int_from_base_unit).
"""

from __future__ import annotations

import re
from functools import lru_cache
from pathlib import Path

from mesh.dataclass import dataclass
from query.errors import SqlError, unsupported
from query.values.zones import zone_named

VERSION = "15.0"
"""Of the PostgreSQL whose answers these are; clients ask for it, and go by it."""


@dataclass(frozen=True, slots=True)
class Parameter:
    name: str
    context: str  # who sets it: user, superuser, superuser-backend, backend, sighup, postmaster, internal
    type: str  # bool, integer, real, string, enum
    unit: str
    default: str
    minimum: str
    maximum: str
    values: tuple[str, ...]  # of an enum
    text: str


DEFAULTS = {
    "TimeZone": "UTC",
    "client_encoding": "UTF8",
    "server_encoding": "UTF8",
    "lc_collate": "C.UTF-8",
    "lc_ctype": "C.UTF-8",
    "lc_messages": "C",
}
"""Where they are others than those that PostgreSQL is compiled with."""

OTHERS = (
    ("server_version", "internal", "string", VERSION, "Shows the server version."),
    ("server_version_num", "internal", "string", "150000", "Shows the server version as an integer."),
    ("is_superuser", "internal", "bool", "off", "Shows whether the current user is a superuser."),
    ("role", "user", "string", "none", "Sets the current role."),
    ("session_authorization", "user", "string", "", "Sets the session user name."),
    ("default_with_oids", "user", "bool", "off", "Dumps of PostgreSQL 11 and older set it."),
    ("seed", "user", "real", "0", "Sets the seed for random-number generation."),
)
"""Those that the file doesn't have."""

OWN = (
    *(
        Parameter(
            f"pg_trgm.{name}_threshold", "user", "real", "", default, "0", "1", (),
            f"Sets the threshold used by the {operator} operator.",
        )
        for name, default, operator in (
            ("similarity", "0.3", "%"), ("word_similarity", "0.6", "<%"), ("strict_word_similarity", "0.5", "<<%"),
        )
    ),
    Parameter(
        "freecloud.read_level", "user", "enum", "", "strong", "", "", ("quorum", "strong", "bounded", "local"),
        "Sets whether queries see every committed change or read this node's possibly stale copy.",
    ),
    Parameter(
        "freecloud.read_age_max", "user", "integer", "ms", "10000", "0", "2147483647", (),
        "Sets the maximum staleness of reads at the bounded read level.",
    ),
    Parameter(
        "freecloud.default_sharding", "user", "enum", "", "off", "", "", ("off", "hash", "range", "directory"),
        "Sets the strategy by which new tables are sharded on their primary key.",
    ),
    Parameter(
        "freecloud.default_shard_step", "user", "integer", "", "1000", "1", "2147483647", (),
        "Sets the width of a range for integer shard keys without a shard_step.",
    ),
    Parameter(
        "freecloud.default_shard_map", "user", "string", "", "", "", "", (),
        "Sets the shard_map of the tables that default_sharding shards by directory.",
    ),
)  # fmt: skip
"""Those that PostgreSQL doesn't have."""

OF_OTHER_VERSIONS = (
    Parameter("transaction_timeout", "user", "integer", "ms", "0", "0", "2147483647", (), "Newer dumps set it."),
    Parameter("ssl_renegotiation_limit", "user", "integer", "", "0", "0", "0", (), "Old drivers set it."),
)  # fmt: skip

UNLISTED = frozenset(
    (
        "is_superuser",
        "role",
        "session_authorization",
        "seed",
        "default_with_oids",
        *(each.name for each in OF_OTHER_VERSIONS),
    )
)
"""SHOW ALL leaves these out."""

ALWAYS = {
    "array_nulls": "on",
    "client_encoding": "UTF8",
    "default_with_oids": "off",
    "transaction_timeout": "0",
    "transform_null_equals": "off",
}
"""What would change the meaning of statements, and is not built: it can be set to this value alone."""

ENCODINGS = frozenset(
    """alt big5 euccn eucjis2004 eucjp euckr euctw gb18030 gbk iso88591 iso885915 iso88592 iso88595 iso88596 iso88597
    iso88598 johab koi8 koi8r koi8u latin1 latin10 latin2 latin3 latin4 latin5 latin6 latin7 latin8 latin9 mskanji sjis
    shiftjis sqlascii tcvn uhc vscii win win1250 win1251 win1252 win1253 win1254 win1255 win1256 win1257 win1258 win866
    win874 win936 win949 win950 windows1252""".split()  # noqa: SIM905
)

MEMORY: dict[str, float] = {"B": 1, "kB": 1024, "MB": 1024**2, "GB": 1024**3, "TB": 1024**4}
TIME: dict[str, float] = {"us": 0.001, "ms": 1, "s": 1000, "min": 60_000, "h": 3_600_000, "d": 86_400_000}
INTEGER_END = 2**31

UNITS: dict[str, dict[str, float]] = {
    "B": MEMORY,
    "kB": MEMORY,
    "8kB": MEMORY,
    "MB": MEMORY,
    "ms": TIME,
    "s": TIME,
    "min": TIME,
}

TRUE = ("on", "true", "yes", "1")
FALSE = ("off", "false", "no", "0")

_NUMBER = re.compile(r"\s*([-+]?(?:0x[0-9a-fA-F]+|(?:\d++\.?\d*|\.\d+)(?:[eE][-+]?\d+)?))\s*([A-Za-z]*)\s*")


@lru_cache
def parameters() -> dict[str, Parameter]:
    """All of them, by their names in small letters, in the order of SHOW ALL."""
    found = []
    for line in Path(__file__).with_name("parameters.tsv").read_text().splitlines():
        name, context, type_, unit, default, low, high, values, text = line.split("\t")
        default = DEFAULTS.get(name, default)
        found.append(Parameter(name, context, type_, unit, default, low, high, tuple(values.split(",")), text))
    for name, context, type_, default, text in OTHERS:
        bounds = ("-1", "1") if type_ == "real" else ("", "")
        found.append(Parameter(name, context, type_, "", default, *bounds, (), text))
    return {
        parameter.name.lower(): parameter
        for parameter in sorted([*found, *OWN, *OF_OTHER_VERSIONS], key=lambda each: each.name.lower())
    }


def parameter_named(name: str) -> Parameter | None:
    """None: there is none of this name; in any case it may be one of somebody's own, with a dot."""
    return parameters().get(name.lower())


def unknown(name: str) -> SqlError:
    return SqlError("42704", f'unrecognized configuration parameter "{name}"')


def checked(parameter: Parameter, name: str, text: str) -> str:
    """A value as the session keeps it: a number in the parameter's own unit, a word as PostgreSQL writes it.

    Args:
        name: As the statement has it, for errors.

    Raises:
        SqlError: 22023, it is no value for this parameter; 0A000, this database knows another one alone.
    """
    match parameter.type:
        case "bool":
            value = _boolean(name, text)
        case "integer" | "real":
            value = _number(parameter, name, text)
        case "enum":
            value = _word(parameter, name, text)
        case _:
            special = {"TimeZone": _zone, "DateStyle": date_style, "client_encoding": _encoding}.get(parameter.name)
            value = text if special is None else special(name, text)
    only = ALWAYS.get(parameter.name, value)
    if value != only and (parameter.name, value) != ("client_encoding", "SQL_ASCII"):  # which converts nothing
        raise unsupported(f"{parameter.name} = {value}")
    return value


def shown(parameter: Parameter, value: str) -> str:
    """A value as SHOW has it: in the largest unit that makes it a whole number."""
    if not parameter.unit or float(value) <= 0:
        return value
    units = UNITS[parameter.unit]
    amount = float(value) * _factor(parameter.unit)
    for unit in reversed(units):
        if amount % units[unit] == 0:
            return f"{int(amount // units[unit])}{unit}"
    return value


def _invalid(name: str, text: str, *, detail: str = "", hint: str = "") -> SqlError:
    return SqlError("22023", f'invalid value for parameter "{name}": "{text}"', detail=detail, hint=hint)


def _boolean(name: str, text: str) -> str:
    word = text.strip().lower()
    if word and word != "o":
        for value, words in (("on", TRUE), ("off", FALSE)):
            if any(known.startswith(word) for known in words):
                return value
    raise SqlError("22023", f'parameter "{name}" requires a Boolean value')


def _word(parameter: Parameter, name: str, text: str) -> str:
    found = next((value for value in parameter.values if value.lower() == text.lower()), None)
    if found is not None:
        return found
    if set(parameter.values) & {"on", "off"} and (text.lower() in TRUE or text.lower() in FALSE):
        return "on" if text.lower() in TRUE else "off"
    raise _invalid(name, text, hint=f"Available values: {', '.join(parameter.values)}.")


def _factor(unit: str) -> float:
    """Of the smallest unit of its kind, or of a millisecond."""
    return 8 * 1024 if unit == "8kB" else UNITS[unit][unit]


def _number(parameter: Parameter, name: str, text: str) -> str:
    match = _NUMBER.fullmatch(text)
    if match is None:
        raise _invalid(name, text)
    number = float(int(match[1], 16)) if "0x" in match[1] else float(match[1])
    if match[2]:
        units = UNITS.get(parameter.unit, {})
        if match[2] not in units:
            *others, last = (f'"{unit}"' for unit in units) if units else ("", "")
            valid = f"Valid units for this parameter are {', '.join(others)}, and {last}." if units else ""
            raise _invalid(name, text, hint=valid)
        number = number * units[match[2]] / _factor(parameter.unit)
    if parameter.type == "integer":
        if abs(number) >= INTEGER_END:
            raise _invalid(name, text, hint="Value exceeds integer range.")
        number = round(number)
    if not float(parameter.minimum) <= number <= float(parameter.maximum):
        unit = f" {parameter.unit}" if parameter.unit else ""
        bounds = f"({parameter.minimum} .. {parameter.maximum})"
        what = f'{number:g}{unit} is outside the valid range for parameter "{parameter.name}" {bounds}'
        raise SqlError("22023", what if abs(number) < 1e6 else what.replace(f"{number:g}", str(int(number)), 1))
    return str(number) if parameter.type == "integer" else f"{number:g}"


def _zone(name: str, text: str) -> str:
    """The name as the zone has it; a number is hours east of Greenwich."""
    try:
        hours = float(text)
    except ValueError:
        found = zone_named(text)
        if found is None or not text:
            raise _invalid(name, text) from None
        return found.name
    return zone_by_hours(hours)


def zone_by_hours(hours: float) -> str:
    """The rule of a zone that is always so far east of Greenwich: `<+05:30>-05:30`."""
    seconds = round(abs(hours) * 3600)
    offset = f"{seconds // 3600:02}" + (f":{seconds // 60 % 60:02}" if seconds % 3600 else "")
    east, west = ("-", "+") if hours < 0 else ("+", "-")
    return f"<{east}{offset}>{west}{offset}"


_STYLES = {"iso": "ISO", "sql": "SQL", "postgres": "Postgres", "german": "German"}
_ORDERS = {
    "ymd": "YMD",
    "dmy": "DMY",
    "mdy": "MDY",
    "us": "MDY",
    "noneuropean": "MDY",
    "european": "DMY",
    "euro": "DMY",
}


def date_style(name: str, text: str, before: str = "ISO, MDY") -> str:
    """Both halves, where one alone can be set."""
    style, order = before.split(", ")
    given: set[str] = set()
    for word in (part.strip().lower() for part in text.split(",")):
        if word in _STYLES:
            style = _STYLES[word]
            given.add("style")
            if word == "german" and "order" not in given:
                order = "DMY"
        elif word in _ORDERS:
            order = _ORDERS[word]
            given.add("order")
        elif word != "default":
            raise _invalid("DateStyle", text, detail=f'Unrecognized key word: "{word}".')
    return f"{style}, {order}"


def _encoding(name: str, text: str) -> str:
    plain = re.sub(r"[^a-z0-9]", "", text.lower())
    if plain in ("utf8", "unicode"):
        return "UTF8"
    if plain not in ENCODINGS:
        raise _invalid(name, text)
    return "SQL_ASCII" if plain == "sqlascii" else text.upper()
