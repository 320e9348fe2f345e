"""What the API, a command and the demo make of a statement that the mesh has failed."""

from __future__ import annotations

from unittest.mock import Mock

import pytest
import trio.testing

from cli import output
from cli.demo.demo_database import ATTEMPTS, Visitors, _store
from daemon.client import problem_to_error
from daemon.web.problems import problem
from query.errors import SqlError
from query.pgwire.client import PgClient
from query.pgwire.replies import error_response


@pytest.mark.parametrize(
    ("sqlstate", "http", "status"),
    [("57P03", 503, 5), ("57P01", 503, 5), ("08007", 503, 5), (None, 503, 5), ("22012", 400, 4), ("42501", 403, 4)],
)
async def test_what_the_mesh_is_to_blame_for_is_no_refusal(sqlstate: str | None, http: int, status: int) -> None:
    """None: the database goes without a word."""
    ours, server = trio.testing.memory_stream_pair()
    if sqlstate:
        await server.send_all(error_response(SqlError(sqlstate, "no")))
    await server.send_eof()
    with pytest.raises(SqlError) as heard:
        await PgClient.log_in(ours, "ada", "hers")
    told = problem(heard.value)
    assert (told["status"], output.fail(heard.value), output.fail(problem_to_error(told))) == (http, status, status)


def test_the_demo_does_not_count_an_unknown_outcome_as_refused() -> None:
    visitors = Visitors([])
    visitors._insert(Mock(ask=lambda *_: [SqlError("08007", "no answer came")]), "alpha", 1)
    assert (visitors.unknown, visitors.refused) == ([("alpha", 1)], 0)


def test_the_demo_repeats_a_load_that_an_election_rolled_back() -> None:
    session = Mock(ask=Mock(side_effect=[[SqlError("40001", "the locks were lost")], []]))
    _store(session, "COPY words FROM STDIN", "one\n")
    assert [call.args for call in session.ask.call_args_list] == [("COPY words FROM STDIN", [b"one\n"])] * 2


@pytest.mark.parametrize(("sqlstate", "attempts"), [("40001", ATTEMPTS), ("08007", 1), ("22P02", 1)])
def test_the_demo_reports_a_load_that_it_cannot_repeat(sqlstate: str, attempts: int) -> None:
    session = Mock(ask=Mock(return_value=[SqlError(sqlstate, "no")]))
    with pytest.raises(SqlError) as raised:
        _store(session, "COPY words FROM STDIN", "one\n")
    assert (raised.value.sqlstate, session.ask.call_count) == (sqlstate, attempts)
