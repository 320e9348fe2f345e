"""Creates databases with a locale, and compares it with the locale that a request names.

Source: PostgreSQL 18, CREATE DATABASE.
"""

from __future__ import annotations

from consensus.ledger.features.postgres_records import Database
from daemon.postgres.sessions import Session
from mesh.errors import ConflictError, UsageError
from query.errors import SqlError
from scheduler.postgres.locales import BUILTIN, DEFAULT, HINT, PLAIN

_LOCALE = "SELECT datlocale FROM pg_catalog.pg_database WHERE datname OPERATOR(pg_catalog.=) $1"
_SPELLING = "SELECT colllocale FROM pg_collation WHERE collnamespace = pg_my_temp_schema() AND collname = 'wanted'"


def locale_of(database: Database) -> str:
    return database.locale or DEFAULT


async def read_locale(session: Session, name: str) -> str:
    """Return the locale that a database has on the server, or "" if it does not exist."""
    return await session.value(_LOCALE, name)


def creation_options(locale: str) -> str:
    """Write the options of CREATE DATABASE for a locale that `check_locale` has returned."""
    if locale == PLAIN:
        return "LOCALE_PROVIDER builtin LOCALE 'C'"  # also LC_COLLATE and LC_CTYPE, which some programs check
    provider = "builtin" if locale in BUILTIN else "icu"
    return f"LOCALE_PROVIDER {provider} {provider}_locale '{locale}'"


async def check_available(session: Session, locale: str) -> None:
    """Raise UsageError unless the server knows a locale by this name. ICU itself accepts any language."""
    provider, what = "builtin" if locale in BUILTIN else "icu", f"the locale {locale} is not available"
    try:
        await session.script(
            "BEGIN; SET LOCAL icu_validation_level = error;"
            f"CREATE COLLATION pg_temp.wanted (provider = {provider}, locale = '{locale}')"
        )
    except SqlError as error:
        if not error.sqlstate.startswith(("22", "42809", "XX000")):
            raise
        raise UsageError(what, why=error.what, hint=HINT, code="postgres.locale") from error
    spelling = await session.value(_SPELLING)
    await session.script("ROLLBACK")
    if spelling != locale:
        raise UsageError(what, why="ICU has another name for it", hint=f"write {spelling}", code="postgres.locale")


def check_unchanged(name: str, locale: str, wanted: str) -> None:
    """Raise ConflictError if a request names another locale than the database has. "" accepts any."""
    if wanted not in ("", locale):
        raise ConflictError(
            f"cannot change the locale of the database {name} from {locale} to {wanted}",
            why="PostgreSQL fixes the locale when it creates a database",
            hint=f"leave out the locale to keep {locale}; or run `freecloud db postgres create NEW --locale {wanted}`, "
            "copy the data with `freecloud db backup` and `db restore`, and deploy with `database: {engine: NEW}`",
            code="postgres.locale-fixed",
        )
