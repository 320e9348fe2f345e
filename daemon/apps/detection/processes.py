"""The further processes of a Procfile, as `processes` of the main app, and the offer of Redis for their queues."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Callable, Collection, Sequence

from daemon.apps.detection.manifest_text import Written, yaml_of
from daemon.apps.detection.project import Draft, Project
from scheduler.manifest.manifest import APP_NAME, PROCESS_NAME, process_app
from scheduler.manifest.servers import SERVERS
from scheduler.manifest.yaml_writer import flow_mapping

JOINS = re.compile(rf"^# process ((?:{PROCESS_NAME})) of ((?:{APP_NAME.replace('(', '(?:')}))$", re.MULTILINE)
"""The comment in the manifest of a further process. The node then deploys the main app with this process."""

MAIN_MANIFEST = re.compile(r'^# main app: (".*")$', re.MULTILINE)
"""The comment with which a client adds the main app's manifest, as detected from the same files."""

REDIS_FLAG = "deploy the folder with --redis, or run `freecloud apps set NAME redis=true`"

REDIS_CLIENTS = (
    "redis", "django-redis", "flask-redis", "channels-redis", "rq", "django-rq", "arq", "saq", "walrus", "valkey",
    "ioredis", "@redis/client", "bull", "bullmq", "bee-queue", "connect-redis", "iovalkey", "sidekiq", "resque",
)  # fmt: skip

_REDIS_SIGNS = {
    "requirements.txt": r"(?im)^[\w.-]+\[[^\]\n]*\bredis\b",
    "pyproject.toml": r"""(?i)["'][\w.-]+\[[^\]\n]*\bredis\b""",
    "go.mod": r"(?m)/(go-redis|redigo|asynq)\b(?!.*// indirect)",
    "app.json": r"heroku-redis",
}


def may_be_process(name: str) -> bool:
    return name not in ("web", "release") and re.fullmatch(PROCESS_NAME, name) is not None


def process_entry(command: str, build: str, main_build: str) -> str:
    """Write one value of `processes`. It names a build only if that of the main app lacks one of its steps."""
    if set(build.split(" && ")) <= {"", *main_build.split(" && ")}:
        return _quoted(command)
    return f"{{command: {_quoted(command)}, build: {_quoted(build)}}}"


def _quoted(text: str) -> str:
    written = yaml_of(text)
    return written if written.startswith('"') else json.dumps(text)


def add_processes(
    draft: Draft,
    file: str,
    others: Sequence[str],
    asked: Collection[str],
    draft_of: Callable[[str], Draft],
    name: str,
    arguments: Sequence[str] | None,
) -> None:
    """List the processes that the owner has asked for, and say how to start the others.

    Args:
        draft_of: Detects one process as an app of its own.
        name: The name that was requested for the app, if any.
        arguments: What a suggested `freecloud deploy` must repeat. None if the manifest will be saved.
    """

    def listed(names: Sequence[str]) -> Written:
        drafts = {name: draft_of(name) for name in names}
        build = draft.text("build")
        entries = {
            name: process_entry(each.text("command"), each.text("build"), build) for name, each in drafts.items()
        }
        return Written(flow_mapping(entries.items()))

    if running := [name for name in others if name in asked]:
        draft.choose("processes", listed(running), f"from {file}; they are released together with this app")
    if not (waiting := [name for name in others if name not in asked]):
        return
    if arguments is None:
        how = f"write `processes: {listed(others)}` in app.yaml"
    else:
        named = ("--name", process_app(name, waiting[0])) if name else ()
        how = f"start one with `freecloud deploy {shlex.join([*arguments, '--process', waiting[0], *named])}`"
    draft.warnings.append(f"this app leaves out {', '.join(waiting)} of {file}; {how}")


def join_main_app(draft: Draft, process: str) -> None:
    """Mark the draft of a further process as part of its main app, unless it has a name of its own."""
    if draft.main_app and may_be_process(process) and draft.text("name") == process_app(draft.main_app, process):
        draft.joins = True
        draft.comments.append(f"# process {process} of {draft.main_app}")
        reason = f"a process of {draft.main_app}, with its secrets; both are released together"
        draft.choose("name", draft.text("name"), reason)


def offer_redis(project: Project, draft: Draft, known: Collection[str], arguments: Sequence[str] | None) -> None:
    """Offer a Valkey to an app that seems to need Redis.

    Args:
        known: The names of the app's secrets, and the keys of its stored settings.
    """
    given = [*known, *(name for name, value in draft.pairs("env").items() if "localhost" not in value)]
    if (
        "runtime" in draft.choices
        or "uses" in known
        or any("REDIS" in name.upper() or "BROKER_URL" in name for name in given)
    ):
        return
    sign = next((name for name in REDIS_CLIENTS if name in draft.dependencies), "")
    sign = sign or next((file for file, found in _REDIS_SIGNS.items() if re.search(found, project.text(file))), "")
    if sign:
        how = "add `redis: true` to app.yaml" if arguments is None else REDIS_FLAG
        draft.comments.append(SERVERS["redis"].offer)
        draft.warnings.append(
            f"the app seems to need Redis ({sign}), and has no REDIS_URL; to run a Valkey for it and set that, {how}"
        )
