"""Changes the settings or the packages of the managed server, and waits until its members run with them."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from itertools import product

import trio

from consensus.ledger.features.packages import LockedFile
from consensus.ledger.features.postgres_records import Configure
from consensus.ledger.features.replica_sets import Member
from daemon.documents.postgres import PostgresSetting, PostgresSettings
from daemon.postgres.context import STATUS_HINT
from daemon.postgres.extension_scripts import update_extension
from daemon.postgres.node import PostgresNode
from daemon.postgres.progress import WAIT_S, Say, Work, wait_for
from mesh.errors import ConflictError, FreecloudError, RefusedError, UsageError
from scheduler.postgres.extensions import POSTGIS
from scheduler.postgres.health import Health
from scheduler.postgres.model import IndexPhase
from scheduler.postgres.settings import SETTINGS, find_setting, format_setting, parse_setting, within_memory
from scheduler.replication.model import State

RESTART_S = 180.0
EXTENSION_S = 120.0


def describe_settings(health: Health) -> PostgresSettings:
    return {"settings": [_describe(health, name) for name in SETTINGS]}


def _describe(health: Health, name: str) -> PostgresSetting:
    setting, chosen = SETTINGS[name], dict(health.server.settings)
    value = chosen.get(name, setting.default)
    memory = {health.name(each): health.report(each).memory_bytes for each in health.server.members}
    used = {node: within_memory(name, value, memory_bytes) for node, memory_bytes in memory.items() if memory_bytes}
    return {
        "name": name,
        "value": format_setting(name, value),
        "default": format_setting(name, setting.default),
        "needs_restart": setting.needs_restart,
        "lowered": {node: format_setting(name, each) for node, each in used.items() if each != value},
    }


def prepare_settings(node: PostgresNode, texts: Mapping[str, str], reset: Sequence[str]) -> Work:
    """Check new values, and the names of the settings that return to their defaults."""
    values = {name: parse_setting(name, text) for name, text in texts.items()}
    after = {name: find_setting(name).default for name in reset} | values
    if both := sorted(values.keys() & set(reset)):
        raise UsageError(f"cannot both set and reset {both[0]}")
    if not after:
        raise UsageError(
            "no setting was given", hint="give NAME=VALUE or --reset NAME; see `freecloud db postgres settings`"
        )

    async def work(say: Say) -> list[str]:
        server = node.context.require_server()
        before = {name: setting.default for name, setting in SETTINGS.items()} | dict(server.settings)
        restarts = [name for name, value in after.items() if SETTINGS[name].needs_restart and value != before[name]]
        if restarts:
            await say(f"restarting PostgreSQL for {', '.join(restarts)}, which closes its connections")
        await node.context.propose(Configure(server.id, tuple(values.items()), tuple(set(reset))))
        health, notices = await _until_current(node, say, RESTART_S)
        for name in after:
            for where, value in _describe(health, name)["lowered"].items():
                notices.append(f"{where} uses {name} = {value}, because it has too little memory for more")
        result = ", ".join(f"{name} = {format_setting(name, value)}" for name, value in after.items())
        return [result + ("; PostgreSQL was restarted" if restarts and health.is_serving else ""), *notices]

    return work


async def _until_current(node: PostgresNode, say: Say, limit_s: float) -> tuple[Health, list[str]]:
    """Wait until the working members have applied the cluster state as it is now. Return notices about the others."""
    index = node.context.core.ledger.state.applied

    def is_out(health: Health, member: Member) -> bool:
        return member.node not in health.reports or health.report(member).state is State.BROKEN

    def pending(health: Health) -> str:
        server = health.server
        for member in (each for each in server.chain if not is_out(health, each)):
            report = health.report(member)
            if report.applied < index or not report.is_current or not health.is_up(member):
                problem = f" ({report.problem})" if report.problem and not health.is_up(member) else ""
                return f"waiting for the {health.role(member)} on {health.name(member)}{problem}"
        has_replica = server.is_alone or not all(is_out(health, each) for each in server.synchronous)
        can_commit = has_replica and not is_out(health, server.primary)
        return "waiting for PostgreSQL to accept writes" if can_commit and not health.commits else ""

    health = await wait_for(node, say, pending, limit_s)
    late = (each for each in health.server.chain if is_out(health, each))
    return health, [f"{health.trouble(each)}, and gets the change when it returns" for each in late]


def prepare_upgrade(node: PostgresNode) -> Work:
    """Return the upgrade to the newest packages of the server's major version."""
    context = node.context

    async def work(say: Say) -> list[str]:
        server = context.require_server()
        await say("looking for newer packages on conda-forge")
        ranges = {POSTGIS: "*"} if server.has_postgis else {}
        files = await context.programs.resolve(server.platform, server.version.partition(".")[0], ranges)
        old, new = _versions(server.files), _versions(files)
        is_older = any(_numbers(new[name]) < _numbers(old[name]) for name in old)
        postgis = f" and PostGIS {old[POSTGIS]}" if server.has_postgis else ""
        result = f"PostgreSQL {old['postgresql']} with pgvector {old['pgvector']}{postgis} is up to date"
        if set(files) != set(server.files) and not is_older:
            await _check_working(node)
            changes = [f"{name} from {old[name]} to {new[name]}" for name in old if old[name] != new[name]]
            if (old_icu := _icu(server.files)) != (new_icu := _icu(files)):
                changes.append(f"ICU from {old_icu} to {new_icu}")
            if server.member_on(context.me) is not None:  # a failed download then changes nothing
                await say(f"installing PostgreSQL {new['postgresql']}")
                await context.programs.install(files)
            await say("restarting the members, which closes all connections")
            await context.propose(Configure(server.id, files=files))
            result = f"upgraded {' and '.join(changes or ['the libraries of PostgreSQL ' + server.version])}"
            context.core.events.add("postgres.upgraded", result)
        health, notices = await _until_current(node, say, WAIT_S)
        health = await wait_for(node, say, _until_indexes_are_rebuilt)
        notices += map(str, health.index_problems())
        return [result, *notices, *(await _update_extensions(node) if health.commits else ())]

    return work


async def provide_postgis(node: PostgresNode) -> None:
    """Add PostGIS to the server's packages unless it is among them, and wait until the working members have it.

    The members restart with the same versions of PostgreSQL, pgvector and ICU. One that is down installs the packages
    before it starts again.
    """
    context, what = node.context, "cannot install PostGIS"
    await context.read_barrier()
    if not (server := context.require_server()).has_postgis:
        kept = (file.parts for file in server.files if file.parts[0] in ("postgresql", "pgvector", "icu"))
        ranges = {name: f"=={version}" for name, version, _ in kept} | {POSTGIS: "*"}
        try:
            files = await context.programs.resolve(server.platform, server.version.partition(".")[0], ranges)
        except UsageError as error:
            why = ": ".join(filter(None, (error.what, error.why)))
            hint = "run `freecloud db postgres upgrade`, and try again; a package mirror must have `postgis`"
            raise UsageError(
                f"{what} for PostgreSQL {server.version}", why=why, hint=hint, code=error.stable_code
            ) from error
        if server.member_on(context.me) is not None:  # a failed download then changes nothing
            await context.programs.install(files)
        await context.read_barrier()
        if (now := context.require_server()).files == server.files:
            await context.propose(Configure(server.id, files=files))
            text = f"added PostGIS {_versions(files)[POSTGIS]} to PostgreSQL, which restarts its members"
            context.core.events.add("postgres.upgraded", text)
        elif not now.has_postgis:
            raise ConflictError(what, why="the server was upgraded meanwhile", hint="try again")
    await _until_current(node, _say_nothing, WAIT_S)


async def _say_nothing(text: str) -> None:
    await trio.lowlevel.checkpoint()


def _until_indexes_are_rebuilt(health: Health) -> str:
    for each in health.report(health.server.primary).indexes:
        if each.phase is IndexPhase.REBUILDING:
            return f"rebuilding the indexes of {each.database} whose collation has changed"
        if each.phase is IndexPhase.CHECKING:
            return "checking the collations of the indexes"
    return ""


def _icu(files: tuple[LockedFile, ...]) -> str:
    return next((file.parts[1] for file in files if file.parts[0] == "icu"), "none")


async def _check_working(node: PostgresNode) -> None:
    health = await node.watch.read()
    if not health.commits:
        why = health.problems()[0].summary
        raise RefusedError("cannot upgrade now", why=why, hint=STATUS_HINT, code="postgres.not-working")


def _versions(files: tuple[LockedFile, ...]) -> dict[str, str]:
    versions = {file.parts[0]: file.parts[1] for file in files}
    return {name: versions[name] for name in ("postgresql", "pgvector", POSTGIS) if name in versions}


def _numbers(version: str) -> list[int]:
    return [int(each) for each in re.findall(r"[0-9]+", version)]


async def _update_extensions(node: PostgresNode) -> list[str]:
    """Bring the extensions' SQL objects up to the installed versions. A repeated upgrade retries the failed ones."""
    notices, extensions = [], ("vector", POSTGIS) if node.context.require_server().has_postgis else ("vector",)
    for name, extension in product(sorted(node.context.core.ledger.state.postgres.databases), extensions):
        why = f"timed out after {EXTENSION_S:g} s"
        try:
            with trio.move_on_after(EXTENSION_S):
                async with node.router.session(name) as session:
                    if version := await update_extension(session, extension):
                        notices.append(f"updated the extension {extension} in {name} to {version}")
                continue
        except FreecloudError as error:
            why = str(error)
        notices.append(f"cannot update the extension {extension} in {name}: {why}; run the upgrade again to retry")
    return notices
