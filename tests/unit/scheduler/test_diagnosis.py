"""The causes that a node names for a failed start, and when it blames the release."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.records import Assignment, Release
from gossip.record import ReplicaHealth, ReplicaReport
from mesh.errors import FailedError, MissingError
from mesh.names import NodeId
from query.errors import POSTGRES_HINT
from scheduler.agent.diagnosis import (
    Cause,
    advise_on_database,
    explain_error,
    explain_exit,
    explain_no_connection,
    explain_status,
)
from scheduler.agent.replica_plan import plan_of
from scheduler.agent.start_record import DETAIL_CHARACTERS_MAX, STUCK_S, IdleTimer, StartRecord, problem_of
from scheduler.manifest.manifest import Manifest, encode_manifest
from scheduler.planning.rollout import CANNOT_START
from scheduler.runtimes.logs import LogRecord
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.runtime import RunExit, oom_message

PLAN = plan_of(
    Assignment("web-1", "web", 1, NodeId("n"), 7, 0, ""),
    Release("web", 1, "b", 1, encode_manifest(Manifest("web", "gunicorn app:app")), "", 0, ()),
)
BOTH = ("requirements.txt", "package.json")
CRASH = Cause("exit status 1", crash=True)


def explained(code: int, line: str, files: tuple[str, ...] = BOTH, plan: ReplicaPlan = PLAN) -> Cause:
    log = [LogRecord(0, "stderr", line, False), LogRecord(0, "stderr", "    at a later frame", False)]
    return explain_exit(plan, RunExit(code, None, 0, "exited"), log, files, was_healthy=False)


@pytest.mark.parametrize(
    ("code", "line", "text"),
    [
        (127, "/bin/sh: 1: exec: gunicorn: not found", "command not found: gunicorn; add `install: requirements.txt`"),
        (127, "bash: line 1: uvicorn: command not found", "command not found: uvicorn; add `install: requirements"),
        (127, "/usr/bin/env: ‘node’: No such file or directory", "command not found: node; install it on the node"),
        (127, "/bin/sh: 1: exec: ./start.sh: not found", "command not found: ./start.sh; check the path"),
        (126, "/bin/sh: 1: exec: ./start.sh: Permission denied", "command is not executable: ./start.sh; run `chmod"),
        (2, "python: can't open file '/my home/web-1/work/main.py': [Errno 2] No", "file not found: main.py; check"),
        (1, "Error: Cannot find module '/apps/web-1/work/index.js'", "file not found: index.js; check `command`"),
        (1, "Error: Cannot find module '/app/work/index.js'", "file not found: work/index.js; check `command`"),
        (1, "ModuleNotFoundError: No module named 'flask'", "module not found: flask; add `install: requirements.txt`"),
        (1, "/usr/bin/python3.11: No module named gunicorn", "module not found: gunicorn; add `install: requirements"),
        (1, "Error: Cannot find module 'express'", "module not found: express; add `install: package.json`"),
        (1, "Error [ERR_MODULE_NOT_FOUND]: Cannot find package '@a/b' imported", "module not found: @a/b; add `inst"),
        (127, "sh: 1: " + "x" * 400 + ": not found", "command not found: ...xxx"),
    ],
)
def test_a_missing_command_file_or_module_is_named_with_its_cure(code: int, line: str, text: str) -> None:
    cause = explained(code, line)
    assert cause.text.startswith(text)
    assert cause.certain
    assert len(CANNOT_START + cause.text) <= DETAIL_CHARACTERS_MAX


@pytest.mark.parametrize("was_healthy", [False, True])
@pytest.mark.parametrize(
    "line",
    ["OSError: [Errno 18] Invalid cross-device link: 'a' -> 'b'", "Error: EXDEV: cross-device link not permitted"],
)
def test_a_rename_across_mounts_is_named(line: str, was_healthy: bool) -> None:
    log = [LogRecord(0, "stderr", line, False)]
    cause = explain_exit(PLAN, RunExit(1, None, 0, "exited"), log, (), was_healthy=was_healthy)
    assert cause.text.startswith("exit status 1: cannot rename a file across mounts")
    assert len(CANNOT_START + cause.text) <= DETAIL_CHARACTERS_MAX


def test_the_cure_depends_on_the_manifest_and_the_source() -> None:
    missing = "sh: 1: vite: not found"
    assert explained(127, missing, plan=replace(PLAN, command="npm start")).text.endswith("package.json` to app.yaml")
    assert explained(127, missing, ("pyproject.toml",)).text.endswith("`install: pyproject.toml` to app.yaml")
    assert explained(127, missing, ()).text.endswith("check `command` in app.yaml")
    cause = explained(1, "ModuleNotFoundError: No module named 'x'", plan=replace(PLAN, install="requirements.txt"))
    assert (cause.text, cause.certain) == ("module not found: x; check that requirements.txt lists it", False)


def test_the_cure_for_pkg_resources_names_the_package_that_has_it() -> None:
    line = "ModuleNotFoundError: No module named 'pkg_resources'"
    cause = explained(1, line, plan=replace(PLAN, install="requirements.txt"))
    assert cause.text == "module not found: pkg_resources; add `setuptools<82` to requirements.txt"


def test_other_output_stays_out_of_the_report() -> None:
    assert explained(1, "OperationalError: postgres://app:hunter2@db refused") == CRASH


def test_a_command_that_finishes_suggests_another_kind() -> None:
    assert "use `kind: worker`, or `release_command`" in explained(0, "done").text
    assert "use `cron` or `release_command`" in explained(0, "done", plan=replace(PLAN, worker=True)).text


def test_faults_of_the_node_never_condemn_the_release() -> None:
    causes = [
        explained(1, "OSError: [Errno 28] No space left on device"),
        explain_exit(PLAN, RunExit(None, 15, 0, "no contact with the daemon for 60 s"), [], (), was_healthy=False),
        explain_error(MissingError("no node has the source")),
        explain_error(FailedError("the sandbox did not start")),
        explain_error(OSError(28, "No space left on device")),
    ]
    for cause in causes:
        record = StartRecord(fails_fast=True)
        for _ in range(5):
            record.failed(cause, at_start=True)
        assert record.waiting(1) == f"{cause.text}; restarting in 1 s"


def test_the_third_crash_in_a_row_condemns_the_release_until_it_is_healthy() -> None:
    record = StartRecord(fails_fast=True)
    for at_start in (False, True, True):
        record.failed(CRASH, at_start=at_start)
    assert record.starting("started") == "started; previous run: exit status 1"
    record.failed(CRASH, at_start=True)
    assert record.starting("started") == "cannot start: crashed 3 times in a row: exit status 1"
    assert record.waiting(4) == "cannot start: crashed 3 times in a row: exit status 1; restarting in 4 s"
    record.healthy()
    assert record.starting("started") == "started"


def test_a_failed_build_condemns_the_release_unless_the_manifest_has_a_deadline() -> None:
    cause = explain_error(FailedError("the build failed", why="exit status 2", code="build.failed"))
    for fails_fast, prefix in ((True, CANNOT_START), (False, "")):
        record = StartRecord(fails_fast=fails_fast)
        record.failed(cause, at_start=True)
        assert record.waiting(1) == f"{prefix}the build failed: exit status 2; restarting in 1 s"


def test_a_cure_is_not_cut_off_by_the_stage() -> None:
    record, text = StartRecord(fails_fast=False), oom_message(128 << 20)
    record.failed(Cause(text, crash=True, explained=True), at_start=True)
    detail = record.starting("cannot connect to port 26842: Connection refused")
    assert len(detail) <= DETAIL_CHARACTERS_MAX
    assert problem_of(ReplicaReport("web-1", "web", 1, 7, ReplicaHealth.STARTING, 0, 1, detail)) == text


@pytest.mark.parametrize(
    ("listening", "text", "certain"),
    [
        ([("0.0.0.0", 3000), ("127.0.0.1", 40_000)], "the app uses port 3000 instead of $PORT", True),
        ([("127.0.0.1", 40_000)], "the app uses port 40000 instead of $PORT", False),
        ([("::1", 20_001)], "the app listens on ::1 only", True),
        ([], "nothing listens on $PORT yet; if the app serves no HTTP, set `kind: worker`", False),
    ],
)
def test_a_refused_connection_is_explained(listening: list[tuple[str, int]], text: str, certain: bool) -> None:
    cause = explain_no_connection(20_001, listening)
    assert cause is not None
    assert (cause.text[: len(text)], cause.certain) == (text, certain)


def test_only_a_rejected_request_is_a_mistake_of_the_health_path() -> None:
    causes = [explain_status("/health", status, "web.localhost") for status in (400, 404, 503)]
    assert [cause and cause.text for cause in causes] == [
        "GET /health returned 400; allow the host web.localhost (Django: ALLOWED_HOSTS)",
        "GET /health returned 404; set health.path in app.yaml to a path that the app serves",
        None,
    ]


def test_only_an_idle_run_that_repeats_a_problem_is_stuck() -> None:
    idle, busy, changing = IdleTimer(), IdleTimer(), IdleTimer()
    assert [idle.observe(now, "404", 1.0 + now / 100) for now in (0, 2, 60)] == [0, 2, 60]
    assert max(busy.observe(now, "404", now * 0.25) for now in range(60)) < STUCK_S
    assert max(changing.observe(now, ("404", "")[now // 3 % 2], 1.0) for now in range(60)) < STUCK_S


@pytest.mark.parametrize(
    "line",
    [
        "django.db.utils.NotSupportedError: a column of type tsvector is not supported",
        "error: LISTEN is not supported",
        "  code: '0A000',",
        "pq: a partitioned table is not supported",
        'asyncpg.exceptions.FeatureNotSupportedError: extension "vector" is not available',
        f"HINT:  {POSTGRES_HINT}",
    ],
)
def test_a_refusal_of_the_built_in_engine_names_the_move(line):
    assert "`freecloud db move shop --to postgres`" in advise_on_database("shop", [line, "bye"], is_managed=False)
    assert advise_on_database("shop", [line], is_managed=True) == ""


def test_other_unsupported_things_get_no_advice_about_the_database():
    lines = ["RuntimeError: Python 3.8 is not supported", "Error: this platform is not supported"]
    assert advise_on_database("shop", lines, is_managed=False) == ""


def test_a_denied_extension_names_the_key_that_enables_it():
    lines = ['psycopg.errors.InsufficientPrivilege: permission denied to create extension "vector"']
    assert "extensions: [vector]" in advise_on_database("shop", lines, is_managed=True)
