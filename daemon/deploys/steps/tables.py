"""Watches what a deploy does to the app's own database.

It reports a database that has no tables afterwards, and the statements that the built-in engine has refused. A new app
whose manifest was detected gets one more attempt, on the managed PostgreSQL server.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import trio

from consensus.ledger.records import ReleaseState
from daemon.base.clock import deadline_in
from daemon.cluster.member_status import live_members
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.output import readable
from daemon.deploys.steps.rollouts import deploy_line
from daemon.documents.apps import DeployLine
from daemon.sql.replica_secrets import role_of
from daemon.web.answers import Emit
from mesh.errors import DeadlineError, FreecloudError
from scheduler.agent.diagnosis import advise_on_database
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import Draft
from scheduler.manifest.manifest import DETECTED
from scheduler.postgres.extensions import SAFE_EXTENSIONS

COUNT_S = 30.0
RECOUNT_S = (2.0, 120.0)
"""The first and the longest interval at which an empty database is checked again."""

COUNT_OWN_TABLES = """
SELECT count(*) FROM pg_catalog.pg_tables
WHERE left(schemaname, 3) <> 'pg_' AND schemaname <> 'information_schema'
AND $1::text IN ('', schemaname::text, tableowner::text)
AND tablename !~* 'migrat|^(alembic_version|aerich|sequelizemeta|typeorm_metadata|spatial_ref_sys)$'"""
"""Leaves out the tables in which migration tools keep their history. An empty $1 stands for every role."""

_BUILT_IN = re.compile(r"^database: true$", re.MULTILINE)
_EXTENSION = re.compile(r'extension "([\w-]+)"')
_MIGRATES = re.compile(r"migrat|alembic|\bupgrade\b|\bdb[ :]push")

Attempt = Callable[[str, Emit[DeployLine]], Awaitable[None]]
"""Creates and follows a release. The text, unless it is empty, replaces the manifest's value of `database`."""


def with_database(file: AppYaml, value: str) -> AppYaml:
    """Replace the `database: true` of a detected manifest."""
    return AppYaml(_BUILT_IN.sub(f"database: {value}", file.text))


async def deploy_with_tables(services: AppComponents, draft: Draft, attempt: Attempt, emit: Emit[DeployLine]) -> None:
    """Deploy an app that has a database of its own. Only the last line has an outcome."""
    watch = _Watch(services, draft)
    may_retry = await watch.may_retry()
    failure: DeployLine | None = None
    refusal = ""

    async def relay(line: DeployLine) -> None:
        nonlocal failure, refusal
        refusal = await watch.explain(line)
        if may_retry and refusal and line["outcome"] == "failed":
            failure = line
        else:
            await emit(line)

    await attempt("", relay)
    if failure is not None:
        await _retry(services, watch, failure, refusal, attempt, emit)


async def _retry(
    services: AppComponents, watch: _Watch, failure: DeployLine, refusal: str, attempt: Attempt, emit: Emit[DeployLine]
) -> None:
    """Deploy again on PostgreSQL. If that creates no release, the first failure is the outcome."""
    name, is_created = failure["app"], False
    why = f"release {failure['release']} failed, and the built-in engine had refused its SQL ({refusal})"

    async def relay(line: DeployLine) -> None:
        nonlocal is_created
        is_created = is_created or line["release"] is not None
        if line["outcome"] is not None:
            await watch.explain(line)
            _warn(line, f"{name} uses the managed PostgreSQL from now on, because {why}")
        await emit(line)

    obstacle = services.postgres.unfit() if services.ledger.state.postgres.server is None else ""
    if not obstacle:
        await emit(deploy_line(name, None, "trying once more, on the managed PostgreSQL", output=[why]))
        services.events.add("postgres.chosen", f"{name} is deployed again on the managed PostgreSQL, because {why}")
        named = _EXTENSION.match(refusal)
        extensions = f", extensions: [{named[1]}]" if named and named[1] in SAFE_EXTENSIONS else ""
        try:
            await attempt(f"{{engine: postgres{extensions}}}", relay)
            return
        except FreecloudError as error:
            if is_created:
                raise
            obstacle = str(error)
    _warn(failure, f"cannot try {name} on the managed PostgreSQL: {obstacle}")
    await emit(failure)


async def count_tables(services: AppComponents, app: str) -> int:
    """Count the tables of an app's own database, on whichever engine it is, apart from histories of migrations."""
    deadline = deadline_in(COUNT_S)
    if (database := services.ledger.state.postgres.database_of(app)) is None:
        return await services.app_databases.count_tables(app, deadline=deadline, query=COUNT_OWN_TABLES)
    with trio.move_on_at(deadline):
        async with services.postgres.node.router.session(database.name) as session:
            return int(await session.value(COUNT_OWN_TABLES, ""))
    raise DeadlineError("the PostgreSQL server does not answer")


async def _show_until_filled(services: AppComponents, name: str, release: int | None, text: str) -> None:
    """Keep a warning in `status` until the database has tables, or the release is replaced."""
    shown, interval_s = services.app_databases.empty, RECOUNT_S[0]
    shown[name] = text = f"{text} (release {release})"
    while (app := services.ledger.state.apps.get(name)) is not None and app.current == release:
        await trio.sleep(interval_s)
        interval_s = min(2 * interval_s, RECOUNT_S[1])
        with suppress(FreecloudError):  # `status` reports an unavailable database by itself
            if await count_tables(services, name):
                break
    if shown.get(name) == text:
        del shown[name]


def _warn(line: DeployLine, text: str) -> None:
    line["warnings"] = line["debts"] = [*line["warnings"], text]


class _Watch:
    """The facts about one deploy's database. Create it before the release."""

    def __init__(self, services: AppComponents, draft: Draft) -> None:
        self._services, self._draft, self._name = services, draft, draft.manifest.name
        self._started_at = trio.current_time()
        app = services.ledger.state.apps.get(self._name)
        is_new = app is None or (app.state is ReleaseState.FAILED and not app.previous_stable)
        self._is_first_detected = is_new and DETECTED.search(draft.written.text) is not None

    async def may_retry(self) -> bool:
        """Check that nobody has chosen the built-in engine for the app, and that it has no data there."""
        manifest = self._draft.manifest
        is_chosen = "database" in dict(manifest.stored) or not _BUILT_IN.search(self._draft.written.text)
        if not self._is_first_detected or is_chosen or self._managed_database():
            return False
        return not await self._services.app_databases.count_tables(self._name, deadline=deadline_in(COUNT_S))

    async def explain(self, line: DeployLine) -> str:
        """Add the warnings about the database to a deploy's last line. Return the refusal that they name, or ""."""
        if line["outcome"] not in ("healthy", "failed", "rolled-back"):
            return ""
        name, is_healthy = self._name, line["outcome"] == "healthy"
        problem = await self._check_tables(line["release"]) if is_healthy else ""
        if problem:
            _warn(line, problem)
        if (is_healthy and not problem) or not (refusal := await self._find_refusal()):
            return ""
        guessed = advise_on_database(name, line["log"], is_managed=False)
        line["warnings"] = [text for text in line["warnings"] if text != guessed]
        _warn(
            line,
            f"the built-in engine refused the app's SQL ({refusal}); to give it PostgreSQL, run "
            f"`freecloud db move {name} --to postgres` and deploy again (a new app can start with "
            "`database: {engine: postgres}`)",
        )
        return refusal

    def _managed_database(self) -> str:
        database = self._services.ledger.state.postgres.database_of(self._name)
        return "" if database is None else database.name

    async def _find_refusal(self) -> str:
        services, members = self._services, self._services.ledger.state.members
        if self._managed_database():
            return ""
        trusted = [node for node in live_members(services) if members[node].trusted]
        return readable(await services.engine_refusals.find(role_of(self._name), self._started_at, trusted))

    async def _check_tables(self, release: int | None) -> str:
        """Describe a database that should have tables by now and has none, or return ""."""
        name, migrates = self._name, _MIGRATES.search(self._draft.manifest.release_command)
        if not migrates and not self._is_first_detected:
            return ""
        try:
            if await count_tables(self._services, name):
                return ""
        except FreecloudError as error:
            return f"cannot check whether the database of {name} has tables: {error}"
        if migrates:
            cure = "check that the project has migrations, and that the command takes its database from DATABASE_URL"
            text = f"the database of {name} is still empty after the release command: it has no tables; {cure}"
            show = partial(_show_until_filled, self._services, name, release, text)
            self._services.tasks.start("empty databases", show)
            return text
        cure = f"if the app does not create them itself, run `freecloud apps set {name} release_command=COMMAND`"
        return f"the database of {name} is still empty: it has no tables; {cure}"
