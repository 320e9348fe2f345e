"""A session's configuration parameters: SET, SET LOCAL, RESET and SHOW.

`Parameters` is immutable. A session saves the current instance at the start of a transaction or savepoint, and restores
it on rollback.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from mesh.dataclass import dataclass
from query.context.parameter_values import (
    UNLISTED,
    Parameter,
    checked,
    date_style,
    parameter_named,
    parameters,
    shown,
    unknown,
)
from query.context.settings import Settings
from query.errors import SqlError
from query.parse.command_tree import Modes
from query.parse.written import quoted

REPORTED = (
    "application_name",
    "client_encoding",
    "DateStyle",
    "default_transaction_read_only",
    "in_hot_standby",
    "integer_datetimes",
    "IntervalStyle",
    "is_superuser",
    "server_encoding",
    "server_version",
    "session_authorization",
    "standard_conforming_strings",
    "TimeZone",
)
"""Clients are told of these whenever they change (GUC_REPORT)."""

LISTS = frozenset({"search_path", "temp_tablespaces", "session_preload_libraries", "local_preload_libraries"})
"""Each of their names is quoted by itself."""

SEVERAL = LISTS | {"DateStyle"}

_LISTED = re.compile(r'"((?:[^"]|"")+)"|([^\s,"]+)')

OF_ROLES = ("is_superuser", "role", "session_authorization")
"""RESET ALL leaves them."""

Texts = Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Parameters:
    """The configuration parameters of a session, in layers. A parameter that is in no layer has its default.

    Args:
        at_start: The values that RESET restores.
        session: The values from SET.
        local: The values that last until the transaction ends.
        settings: The derived settings that value conversions and functions use.
    """

    at_start: Texts
    session: Texts
    local: Texts
    settings: Settings

    # --- asking -----------------------------------------------------------------------------------------------

    def value(self, name: str) -> str | None:
        """As it is kept, in the parameter's own unit; None: nobody knows it."""
        known = parameter_named(name)
        key = known.name if known is not None else name.lower()
        for texts in (self.local, self.session, self.at_start):
            if key in texts:
                return texts[key]
        if key in OF_A_TRANSACTION:  # none has begun: what the next one will begin with
            return self.value(f"default_{key}")
        return None if known is None else known.default

    def shown(self, name: str) -> str:
        """What SHOW says.

        Raises:
            SqlError: 42704, there is no such parameter.
        """
        value = self.value(name)
        if value is None:
            raise unknown(name)
        known = parameter_named(name)
        return value if known is None else shown(known, value)

    def all_shown(self) -> Iterator[tuple[str, str, str]]:
        """SHOW ALL: names, values, and what they are about."""
        for parameter in parameters().values():
            if parameter.name not in UNLISTED:
                yield parameter.name, self.shown(parameter.name), parameter.text

    def reported(self) -> dict[str, str]:
        """What clients are to know."""
        return {name: self.shown(name) for name in REPORTED}

    def search_path(self, user: str) -> tuple[str, ...]:
        """The schemas where names are looked for, `"$user"` being the role's."""
        return tuple(user if name == "$user" else name for name in listed(self.value("search_path") or ""))

    def duration_ms(self, name: str) -> int:
        """Of `statement_timeout` and its like; 0: for ever."""
        return int(self.value(name) or 0)

    # --- setting ----------------------------------------------------------------------------------------------

    def changed(
        self, name: str, values: Sequence[str] | None, *, local: bool = False, superuser: bool = True
    ) -> Parameters:
        """After SET.

        Args:
            values: What stands behind `=`; None: DEFAULT.
            local: Until the transaction ends.
            superuser: Whether this role may set those that are for superusers.

        Raises:
            SqlError: 42704, 22023, 55P02, 42501 or 0A000, with PostgreSQL's words.
        """
        known = parameter_named(name)
        if known is None and "." not in name:
            raise unknown(name)
        if known is not None:
            _check_may_set(known, superuser=superuser)
            if values is not None and len(values) != 1 and known.name not in SEVERAL:
                raise SqlError("22023", f"SET {name} takes only one argument")
        key = known.name if known is not None else name.lower()
        if values is None:
            text = self.at_start.get(key, known.default if known is not None else "")
        else:
            text = self._text(known, name, values)
        if local:
            return self._with(self.session, {**self.local, key: text})
        others = {each: value for each, value in self.local.items() if each != key}
        return self._with({**self.session, key: text}, others)

    def _text(self, known: Parameter | None, name: str, values: Sequence[str]) -> str:
        text = ", ".join(map(quoted, values)) if known is not None and known.name in LISTS else ", ".join(values)
        if known is None:
            return text
        if known.name == "DateStyle":
            return date_style(name, text, self.value(name) or known.default)
        return checked(known, known.name if known.type in ("bool", "string") else name, text)

    def reset(self, name: str = "", *, superuser: bool = True) -> Parameters:
        """After RESET; "": ALL."""
        if name:
            return self.changed(name, None, superuser=superuser)
        kept = {each: value for each, value in self.session.items() if each in OF_ROLES}
        return self._with(kept, {each: value for each, value in self.local.items() if each in OF_A_TRANSACTION})

    def told(self, texts: Texts, *, local: bool = False) -> Parameters:
        """With what the session knows by itself: `is_superuser`, `session_authorization`; nobody has set them."""
        if local:
            return self._with(self.session, {**self.local, **texts})
        return self._with({**self.session, **texts}, self.local)

    def _with(self, session: Texts, local: Texts) -> Parameters:
        changed = replace(self, session=session, local=local)
        return replace(changed, settings=_settings(changed))

    def over(self, defaults: Texts) -> Parameters:
        """With a node's own defaults, for what neither the role nor the client has set."""
        return replace(self, at_start={**defaults, **self.at_start})

    def like(self, at_start: Texts, session: Texts, local: Texts) -> Parameters:
        """Those of another session, of which this is known."""
        return replace(self, at_start=at_start)._with(session, local)

    # --- transactions -----------------------------------------------------------------------------------------

    @property
    def modes(self) -> Modes:
        """Of the transaction under way; AND CHAIN begins the next one with them."""
        read_only, deferrable = (self.value(f"transaction_{name}") == "on" for name in ("read_only", "deferrable"))
        return Modes(self.value("transaction_isolation") or "", read_only, deferrable)

    def begun(self, modes: Modes) -> Parameters:
        """In a transaction that begins with these modes; what they don't say is as it was set before."""
        local = {
            "transaction_isolation": modes.isolation or self.value("transaction_isolation") or "",
            "transaction_read_only": _mode(modes.read_only) or self.value("transaction_read_only") or "",
            "transaction_deferrable": _mode(modes.deferrable) or self.value("transaction_deferrable") or "",
        }
        return self._with(self.session, {**self.local, **local})

    def with_modes(self, modes: Modes, *, for_session: bool) -> Parameters:
        """After SET TRANSACTION, or SET SESSION CHARACTERISTICS."""
        told = {
            "transaction_isolation": modes.isolation,
            "transaction_read_only": _mode(modes.read_only),
            "transaction_deferrable": _mode(modes.deferrable),
        }
        texts = {name: text for name, text in told.items() if text}
        if for_session:
            return self._with({**self.session, **{f"default_{name}": text for name, text in texts.items()}}, self.local)
        return self._with(self.session, {**self.local, **texts})

    def ended(self) -> Parameters:
        """When the transaction has been committed: what was LOCAL is over."""
        if not self.local:
            return self
        own = {name: "" for name in self.local if "." in name}  # a name that was used once is known from then on
        return self._with({**own, **self.session}, {})


OF_A_TRANSACTION = ("transaction_isolation", "transaction_read_only", "transaction_deferrable")


def _mode(told: bool | None) -> str:
    return "" if told is None else "on" if told else "off"


def _check_may_set(known: Parameter, *, superuser: bool) -> None:
    match known.context:
        case "internal":
            raise SqlError("55P02", f'parameter "{known.name}" cannot be changed')
        case "postmaster":
            raise SqlError("55P02", f'parameter "{known.name}" cannot be changed without restarting the server')
        case "sighup":
            raise SqlError("55P02", f'parameter "{known.name}" cannot be changed now')
        case "backend" | "superuser-backend":
            raise SqlError("55P02", f'parameter "{known.name}" cannot be set after connection start')
        case "superuser" if not superuser:
            raise SqlError("42501", f'permission denied to set parameter "{known.name}"')


def listed(text: str) -> list[str]:
    """The names of a list such as `"$user", public`."""
    return [quoted.replace('""', '"') if quoted else plain.lower() for quoted, plain in _LISTED.findall(text)]


def values_of(name: str, text: str) -> list[str]:
    """What stands behind SET, from the one text that `set_config` and a startup message have for it."""
    known = parameter_named(name)
    return listed(text) if known is not None and known.name in LISTS else [text]


def _settings(of: Parameters) -> Settings:
    style, order = (of.value("DateStyle") or "").split(", ")
    return Settings(
        time_zone=of.value("TimeZone") or "",
        date_style=style,
        date_order=order,
        interval_style=of.value("IntervalStyle") or "",
        extra_float_digits=int(of.value("extra_float_digits") or 0),
        bytea_output=of.value("bytea_output") or "",
    )


NOTHING_SET = Parameters({}, {}, {}, Settings())


def started(*options: Texts, superuser: bool = True) -> Parameters:
    """Those of a new session: of the role, of the client's startup message; later ones count more.

    Args:
        superuser: Whether the client comes as one.

    Raises:
        SqlError: One of them is none, or can't have this value.
    """
    found = NOTHING_SET
    for name, text in (item for texts in options for item in texts.items()):
        found = found.changed(name, values_of(name, text), superuser=superuser)
    return replace(found, at_start=found.session, session={})
