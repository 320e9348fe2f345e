"""Every route, command and stored format is listed in the slower tests that must cover it. No daemon is started.

Similar checks: cli/test_command.py for `--json` output, daemon/test_backup_contents.py for secrets and records, and
daemon/test_features.py for the list of features.
"""

from __future__ import annotations

import ast
import inspect
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from importlib import import_module
from itertools import pairwise
from types import ModuleType

from cli.documents import PRINTED
from daemon.api.access.app_tokens import CHECKED_BY_HANDLER
from daemon.startup.features import FEATURES, OPERATIONS
from daemon.version import FEATURE_LEVEL
from daemon.web.answers import LINES
from tests.acceptance import test_authorization as authorization
from tests.acceptance import test_client_disconnects as disconnects
from tests.acceptance import test_documents as documents
from tests.acceptance.test_old_homes import RELEASED_LEVELS
from tests.tools import archives, backup_homes
from tests.tools.homes import HOMES, level_of

METHODS = {operation.method for operation in OPERATIONS}

REQUESTED_BY_CLIENTS = {"PUT /v1/vault/entries/{name}"}
"""The test of the responses sends these through the product's own client code, so its source does not name them."""

SQL_KINDS = {"roles", "database", "statements", "grant", "rows", "refresh", "check", "foreign_key", "end", "pins"}
STEPS = [kind for each in FEATURES if each.backup for kind in import_module(each.backup).RULES.steps]
KINDS = {*STEPS, *SQL_KINDS, "bucket", "object", "delete-marker", "bundle", "volume", "postgres_dump"}
KINDS |= {"image", "image-blob", "left_behind"}
NEW_KINDS = {"system_bucket", "backup_schedule", "dependency_lock", "share_links"}
"""The kinds of entry that `FEATURE_LEVEL` adds. Its release makes the first archive that has them."""


def file_of(module: ModuleType) -> str:
    return module.__name__.replace(".", "/") + ".py"


def text_of(node: ast.expr, variables: dict[str, str]) -> str:
    """Return the value of a string expression, with `x` for each part that is known only at run time."""
    match node:
        case ast.Constant(value=str(text)):
            return text
        case ast.Name(id=name):
            return variables.get(name, "x")
        case ast.FormattedValue(value=value):
            return text_of(value, variables)
        case ast.JoinedStr(values=parts):
            return "".join(text_of(part, variables) for part in parts)
    return "x"


def requests_in(module: ModuleType) -> Iterator[tuple[str, str]]:
    """Yield each method that a path follows in a call or a tuple. Calls that expect an error `status` do not count."""
    for function in ast.parse(inspect.getsource(module)).body:
        variables: dict[str, str] = {}
        for node in ast.walk(function):
            match node:
                case ast.Assign(targets=[ast.Name(id=name)], value=value):
                    variables[name] = text_of(value, variables)
                case ast.Call(keywords=[ast.keyword(arg="status")]):
                    pass
                case ast.Call(args=items) | ast.Tuple(elts=items):
                    words = [text_of(item, variables) for item in items]
                    yield from (pair for pair in pairwise(words) if pair[0] in METHODS)


def routes_of(requests: Iterable[tuple[str, str]]) -> set[str]:
    """Return the routes that serve these requests. As in the router, the first match wins."""
    routes = [f"{each.method} {each.path}" for each in OPERATIONS]
    patterns = {route: re.sub(r"{\w+}", "[^/]+", re.sub(r"{\w+:path}", ".+", route)) for route in routes}
    lines = {f"{method} {path.partition('?')[0]}" for method, path in requests}
    return {next((route for route in routes if re.fullmatch(patterns[route], line)), line) for line in lines}


def test_every_route_has_its_response_checked() -> None:
    wanted = {
        f"{each.method} {each.path}" for each in OPERATIONS if not each.path.startswith(documents.ASKED_ELSEWHERE)
    }
    missing = sorted(wanted - routes_of(requests_in(documents)) - REQUESTED_BY_CLIENTS)
    assert not missing, (
        f'call ask("METHOD", "/path") for {missing} in {file_of(documents)}; '
        "if another test checks the response, add the path to ASKED_ELSEWHERE there"
    )


def test_every_streaming_route_is_tested_with_a_client_that_disconnects() -> None:
    streaming = [each for each in OPERATIONS if each.media_type == LINES]
    # test_volume_warnings.py covers the routes of volumes.
    wanted = {f"{each.method} {each.path}" for each in streaming if not each.path.startswith("/v1/volumes/")}
    calls = [*disconnects.lasting("0" * 64), *disconnects.lasting_on_postgres()]
    missing = sorted(wanted - routes_of((call.method, call.path) for call in calls))
    assert not missing, f"add a Call for {missing} to lasting() in {file_of(disconnects)}"


def test_every_route_that_admits_the_token_of_any_app_is_listed() -> None:
    admitted = {f"{method} {path}" for method, paths in CHECKED_BY_HANDLER.items() for path in paths}
    assert admitted == authorization.OPEN_TO_APP_TOKENS, f"update OPEN_TO_APP_TOKENS in {file_of(authorization)}"


def test_every_command_has_its_json_output_checked() -> None:
    elsewhere = tuple(f"{words} " for words in documents.RUN_ELSEWHERE)
    wanted = {name for name in PRINTED if not f"{name} ".startswith(elsewhere)}
    missing = sorted(wanted - set(map(documents.command_of, documents.COMMANDS)))
    assert not missing, (
        f"add a line for {missing} to COMMANDS in {file_of(documents)}; "
        "if another test checks the output, add the command to RUN_ELSEWHERE there"
    )


def test_every_released_feature_level_has_a_home() -> None:
    missing = set(RELEASED_LEVELS) - set(map(level_of, HOMES.glob("level-*")))
    assert not missing, "commit, and run `python -m tests.tools.homes HEAD`"


def test_the_script_that_writes_a_homes_unfinished_restore_runs_on_this_version() -> None:
    command = [sys.executable, "-c", backup_homes.RESTORE_WITHOUT_FINISHING, "backup", "restore", "--help"]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


def test_the_archives_have_every_kind_of_entry() -> None:
    stored = {kind for path in archives.ARCHIVES.glob("*.fcbackup") for _, kind, _ in archives.read_entries(path)}
    released = KINDS if FEATURE_LEVEL in RELEASED_LEVELS else KINDS - NEW_KINDS
    assert stored == released, "commit, and run `python -m tests.tools.archives HEAD`"
