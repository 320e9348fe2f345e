"""PostgreSQL judges SET, RESET and SHOW: what can be set, what it is then, and what is wrong with the rest."""

from __future__ import annotations

from pathlib import Path

import psycopg

from query.context.parameters import Parameters, started
from query.errors import SqlError
from query.parse.command_tree import Reset, SetParameter, Show
from query.parse.statement import parse, split
from tests.postgres import Postgres

SCRIPT = Path(__file__).with_name("parameters.sql")


def asked(connection: psycopg.Connection, text: str) -> object:
    try:
        cursor = connection.execute(text)
        row = cursor.fetchone() if cursor.description else None
        return row[0] if row else cursor.statusmessage
    except psycopg.Error as error:
        told = error.diag
        return told.sqlstate, told.message_primary, told.message_detail or "", told.message_hint or ""


def set_here(parameters: Parameters, text: str) -> tuple[Parameters, object]:
    try:
        match parse(text):
            case SetParameter(name=name, values=values, local=False):
                return parameters.changed(name, values), "SET"
            case SetParameter():
                return parameters, "SET"  # outside of a transaction it says so, and does nothing
            case Reset(name=name):
                return parameters.reset(name), "RESET"
            case Show(name=name):
                return parameters, parameters.shown(name)
    except SqlError as error:
        return parameters, (error.sqlstate, error.what, error.detail, error.hint)
    raise AssertionError(text)


def test_parameters_are_set_and_shown_as_postgresql_does(postgres: Postgres) -> None:
    parameters = started({})
    with psycopg.connect(postgres.conninfo(), autocommit=True) as connection:
        for text in split(SCRIPT.read_text()):
            parameters, ours = set_here(parameters, text)
            assert ours == asked(connection, text), text
