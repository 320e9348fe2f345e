"""What is set, and for how long."""

from __future__ import annotations

import pytest

from query.context.parameters import NOTHING_SET, started
from query.errors import SqlError
from query.parse.command_tree import Modes


def test_what_is_set_locally_ends_with_the_transaction() -> None:
    before = NOTHING_SET.changed("work_mem", ["8MB"])
    within = before.changed("work_mem", ["1GB"], local=True)
    assert (within.shown("work_mem"), within.ended().shown("work_mem")) == ("1GB", "8MB")


def test_a_later_set_counts_more_than_a_local_one() -> None:
    found = NOTHING_SET.changed("timezone", ["UTC"], local=True).changed("timezone", ["Europe/Berlin"])
    assert found.settings.time_zone == found.ended().settings.time_zone == "Europe/Berlin"


def test_reset_goes_back_to_what_the_session_began_with() -> None:
    found = started({"DateStyle": "German"}, {"search_path": '"A b", public'})
    assert found.search_path("ann") == ("A b", "public")
    changed = found.changed("datestyle", ["iso"]).changed("search_path", ["x"])
    assert changed.reset("datestyle").settings.date_style == "German"
    assert changed.reset().search_path("ann") == ("A b", "public")


def test_the_users_own_schema_comes_first() -> None:
    assert NOTHING_SET.search_path("ann") == ("ann", "public")


def test_a_transaction_begins_with_the_modes_of_its_session() -> None:
    found = NOTHING_SET.with_modes(Modes("serializable", read_only=True), for_session=True)
    begun = found.begun(Modes(read_only=False))
    assert begun.shown("transaction_isolation") == "serializable"
    assert begun.shown("transaction_read_only") == "off"


def test_what_would_change_the_meaning_of_statements_is_refused() -> None:
    with pytest.raises(SqlError) as refused:
        NOTHING_SET.changed("array_nulls", ["off"])
    assert refused.value.sqlstate == "0A000"
    assert NOTHING_SET.changed("array_nulls", ["on"]).shown("array_nulls") == "on"


def test_only_superusers_set_what_is_theirs() -> None:
    with pytest.raises(SqlError, match="permission denied to set parameter"):
        NOTHING_SET.changed("log_statement", ["all"], superuser=False)


def test_clients_are_told_of_the_parameters_that_they_go_by() -> None:
    assert NOTHING_SET.changed("timezone", ["Asia/Tokyo"]).reported()["TimeZone"] == "Asia/Tokyo"


def test_before_a_transaction_its_modes_are_those_that_the_next_one_begins_with() -> None:
    """JDBC asks so for what it has set."""
    found = NOTHING_SET.with_modes(Modes("serializable", True), for_session=True)
    assert (found.shown("transaction_isolation"), found.shown("transaction_read_only")) == ("serializable", "on")
    assert found.begun(Modes("read committed")).shown("transaction_isolation") == "read committed"
