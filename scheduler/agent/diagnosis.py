"""Recognizes common reasons why an app does not start, and suggests a fix for each. No I/O.

The messages are gossiped and end up in the replicated state. They are therefore short, and quote nothing from the app's
output except the name of a missing command, file or module: any other text could contain a secret.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from scheduler.runtimes.fixed_paths import SPARE, USUAL
from scheduler.runtimes.logs import LogRecord
from scheduler.runtimes.messages import BUILD_FAILED, ReplicaPlan
from scheduler.runtimes.runtime import RunExit
from scheduler.runtimes.socket_rules import DEBUGGER_PORTS, EPHEMERAL_PORT_FIRST, WRONG_PORT

OUT_OF_MEMORY = "killed: out of memory"
PYTHON_FILES, NODE_FILES = ("requirements.txt", "pyproject.toml"), ("package.json",)
INSTALL_FILES = (*PYTHON_FILES, *NODE_FILES)

UNPACK_FAILED = "image.unpack"

NOT_EXECUTABLE, NOT_FOUND = 126, 127
"""Exit statuses of a POSIX shell."""

WARM_UP_S = 60.0
"""A front page may fail for this long while its app seems idle. Only a container's default deadline is longer."""

LAST_ERROR_LINES = 20
"""An error further from the end of the output is taken to be one that the app survived."""

WARM_UP_WHILE_DOWN_S = 10.0

WORKER_CRASHES_MAX = 4
"""The number of different seconds in which workers of a starting run may die. Several that die together count once."""

HTTP2_SETTINGS = b"\x04\x00\x00\x00\x00\x00"
"""The type, flags and stream of the frame with which both sides begin. Source: RFC 9113 sections 3.4 and 4.1."""

GRPC_PORT = 50051

NAME_CHARACTERS_MAX = 30
CAUSE_CHARACTERS_MAX = 106

_NAME = r"([\w@./+-]+)"
_PATH = rf"(?:{USUAL}|{SPARE}|/[^']*/work)/{_NAME}"
_NO_COMMAND = re.compile(rf"(?:^|: ){_NAME}: (?:command )?not found$|env: \W?{_NAME}\W?: No such file")
_NO_PERMISSION = re.compile(rf": {_NAME}: Permission denied$")
_NO_SCRIPT = re.compile(rf"python[\d.]*: can't open file '{_PATH}'|^Error: Cannot find module '{_PATH}'")
_NO_PYTHON_MODULE = re.compile(rf"(?:^ModuleNotFoundError|python[\d.]*): No module named '?{_NAME}")
_NO_NODE_MODULE = re.compile(rf"^Error(?: \[\w+\])?: Cannot find (?:module|package) '(?![./]){_NAME}'")
_PORT_TAKEN = re.compile(r"Address already in use|EADDRINUSE|Connection in use")
_NOT_IN_IMAGE = re.compile(r'runc run failed: .*exec: \\?"([^"\\]+)\\?": (?:executable file not found|stat )')
_DISK_FULL = re.compile(r"No space left on device|ENOSPC")
_CROSS_DEVICE = re.compile(r"[Ii]nvalid cross-device link|\bEXDEV\b")
_BIND_REFUSED = re.compile(rf"^{WRONG_PORT}(\d+)")
_UNSUPPORTED_SQL = re.compile(
    r'`database: \{engine: postgres\}`|\b0A000\b|extension "[\w-]+" is not available'
    r"|(?:NotSupported\w*|\berror|\bERROR|\bpq)\W*: .* is not supported$"
)
_EXTENSION_DENIED = re.compile(r'permission denied to create extension \\?"([a-z0-9_-]{1,40})\\?"')
_WORKER_DIED = re.compile(r"Child process \[\d+\] died|Worker \(pid:\d+\) exited with code [1-9]")  # uvicorn, gunicorn
_WAITS_AFTER_CRASH = re.compile(r"\[nodemon\] app crashed|Failed running '")  # the second is from `node --watch`
_RUNS_NODE = re.compile(r"\b(?:node|npm|npx|yarn|pnpm)\b")
_RUNTIMES = frozenset(("node", "npm", "npx", "yarn", "pnpm", "java", "ruby", "php", "perl", "go", "deno", "bun"))


@dataclass(frozen=True, slots=True)
class Cause:
    """The diagnosed reason why an app failed to start or keep running, and whether a retry would fail too."""

    text: str
    certain: bool = False  # another attempt would fail in the same way
    crash: bool = False  # the app ended by itself; several in a row are the release's fault
    explained: bool = False  # `text` says more than the exit status
    before_run: bool = False  # the node could not get as far as starting the command
    patience_s: float = 0.0  # it is not certain before it has lasted this long


def children_out_of_memory(count: int, oom_message: str) -> str:
    """Describe child processes that were killed at the memory limit while the app kept running."""
    return f"a child process was {oom_message}" if count == 1 else f"{count} child processes were {oom_message}"


def explain_error(error: Exception) -> Cause:
    """Explain why a run could not be started. A failed build or unpack counts against the release, and nothing else."""
    if isinstance(error, FreecloudError) and error.stable_code == BUILD_FAILED:
        brief = f"{error.what}: {error.why}" if error.why else error.what
        text = str(error) if len(str(error)) <= CAUSE_CHARACTERS_MAX else _abridged(brief)
        return Cause(text, certain=True, explained=True)
    if isinstance(error, FreecloudError) and error.stable_code == UNPACK_FAILED:  # it counts like a crash
        return Cause(_abridged(str(error)), crash=True, explained=True, before_run=True)
    return Cause(str(error), before_run=True)


def _abridged(text: str) -> str:
    """Shorten a cause to what a replica's report has room for."""
    return text if len(text) <= CAUSE_CHARACTERS_MAX else f"{text[: CAUSE_CHARACTERS_MAX - 3]}..."


def explain_exit(
    plan: ReplicaPlan,
    ended: RunExit,
    log: Sequence[LogRecord],
    files: Collection[str],
    *,
    was_healthy: bool,
    could_follow: bool = False,
) -> Cause:
    """Explain why a run ended.

    Args:
        log: The last lines of this run.
        files: Those of `INSTALL_FILES` that the source has.
        was_healthy: The run had become healthy, so it did not fail at start.
        could_follow: The app lacks `listen`, and this node's sandbox supports it.
    """
    if ended.out_of_memory:
        return Cause(str(ended), crash=True, explained=True)
    if ended.reason != "exited":  # its shim stopped it, or was lost
        return Cause(str(ended))
    lines = [record.text for record in log if record.stream != "freecloud"]
    if ended.code and _find(_CROSS_DEVICE, lines[-LAST_ERROR_LINES:]) is not None:
        text = f"{ended}: cannot rename a file across mounts; copy it, or set TMPDIR to a folder in the volume"
        return Cause(text, crash=True, explained=True)
    if was_healthy:
        return Cause(str(ended), crash=True)
    if _find(_DISK_FULL, lines) is not None:
        return Cause(f"{ended}: no space left on device", explained=True)
    if plan.container is not None:
        return _container_exit(ended, lines)
    if port := _find(_BIND_REFUSED, [record.text for record in log if record.stream == "freecloud"]):
        return Cause(_other_port(int(port), could_follow), certain=True, crash=True, explained=True)
    if ended.code == 0:
        return Cause(_finished(plan), crash=True, explained=True)
    if cause := _missing_program(plan, ended, lines, files) or _missing_module(plan, lines, files):
        return cause
    if not plan.worker and _find(_PORT_TAKEN, lines) is not None:
        return Cause(f"{ended}: address already in use; make the app listen on $PORT", crash=True, explained=True)
    return Cause(str(ended), crash=True)


def _container_exit(ended: RunExit, lines: Sequence[str]) -> Cause:
    """Explain the end of a container at its start. Advice about installing, or about $PORT, does not apply to it."""
    if name := _find(_NOT_IN_IMAGE, lines):
        text = f"the image has no program {_short(name)}; check `command` and `entrypoint`"
        return Cause(text, certain=True, crash=True, explained=True)
    if ended.code == 0:
        text = "exit status 0, but the container must keep running; check `command`"
        return Cause(text, crash=True, explained=True)
    return Cause(str(ended), crash=True)


def explain_no_connection(
    port: int, listening: Collection[tuple[str, int]], could_follow: bool = False
) -> Cause | None:
    """Explain a refused connection from the addresses that the app listens on; None if it has just begun to listen."""
    if hosts := sorted(host for host, number in listening if number == port):
        if any(host in ("0.0.0.0", "127.0.0.1", "::") for host in hosts):  # noqa: S104 - compared, not bound
            return None
        return Cause(f"the app listens on {hosts[0]} only; make it listen on 0.0.0.0", certain=True, explained=True)
    if listening:
        other = min(number for _, number in listening)
        # Runtimes open ephemeral ports for their own purposes, such as debugging.
        return Cause(_other_port(other, could_follow), certain=other < EPHEMERAL_PORT_FIRST, explained=True)
    return Cause("nothing listens on $PORT yet; if the app serves no HTTP, set `kind: worker` in app.yaml")


def explain_status(path: str, status: int, host: str) -> Cause | None:
    """Explain the status of a failed health check; None unless it is a usual mistake."""
    asked = f"GET {_short(path)} returned {status}"
    if status == 404:
        return Cause(f"{asked}; set health.path in app.yaml to a path that the app serves", True, explained=True)
    if status == 400:
        return Cause(f"{asked}; allow the host {host} (Django: ALLOWED_HOSTS)", True, explained=True)
    return None


def explain_http2(*, is_service: bool) -> Cause:
    """Explain why a gRPC server fails a health check with a path, and how clients can reach it."""
    advice = "remove health.path, which is checked with HTTP/1.1"
    if not is_service:
        advice = f"remove health.path, and set `kind: service` and `publish: {GRPC_PORT}`"
    return Cause(f"the app speaks only HTTP/2, like gRPC; {advice}", certain=True, explained=True)


def explain_front_page(text: str, status: int, *, has_volumes: bool = False) -> Cause:
    """Judge a failure of the front page. With 503 an app says that it will recover, so it gets until the deadline.

    An app with volumes is down meanwhile, so it gets less time to warm up after 500, the status of an exception.
    """
    patience_s = WARM_UP_WHILE_DOWN_S if has_volumes and status == 500 else WARM_UP_S
    return Cause(text, certain=status != 503, explained=True, patience_s=patience_s)


def explain_worker_crashes(log: Sequence[LogRecord]) -> Cause | None:
    """Recognize a server that stays alive while the processes that run the app's code keep crashing."""
    output = [each for each in log if each.stream != "freecloud"]
    if output and _WAITS_AFTER_CRASH.search(output[-1].text):
        return Cause("the app has crashed, and its file watcher waits for a change", crash=True, explained=True)
    times = sorted({each.at_ms // 1000 for each in output if _WORKER_DIED.search(each.text)})
    if len(times) >= WORKER_CRASHES_MAX:
        return Cause("its server's workers keep crashing", crash=True, explained=True)
    return None


def advise_on_database(owner: str, lines: Sequence[str], *, is_managed: bool) -> str:
    """Name the way past an SQL error in a failed release's output, or return "". Many drivers omit an error's hint.

    Args:
        owner: The app whose database the release uses.
        is_managed: That database is on the managed PostgreSQL server, and not in the built-in engine.
    """
    if is_managed:
        name = _find(_EXTENSION_DENIED, lines)
        keys = f"`database: {{engine: postgres, extensions: [{name}]}}`"
        return f"only the mesh can create the extension {name}; set {keys} in the app.yaml of {owner}" if name else ""
    if _find(_UNSUPPORTED_SQL, lines) is None:
        return ""
    return (
        "the app seems to need SQL that the built-in engine lacks; to give it PostgreSQL, run "
        f"`freecloud db move {owner} --to postgres` and deploy again (a new app can start with "
        "`database: {engine: postgres}`)"
    )


def _other_port(port: int, could_follow: bool) -> str:
    if could_follow and port not in DEBUGGER_PORTS and port < EPHEMERAL_PORT_FIRST:
        return f"the app uses port {port} instead of $PORT; make it listen there, or set `listen: {port}` in app.yaml"
    return f"the app uses port {port} instead of $PORT; make it listen on the port in that variable"


def _finished(plan: ReplicaPlan) -> str:
    if plan.listening.may_be_worker:
        return "exit status 0, but an app must keep running; use `cron` or `release_command` for a task"
    if plan.worker:
        return "exit status 0, but a worker must keep running; use `cron` or `release_command` for a task"
    return "exit status 0 without listening on $PORT; use `kind: worker`, or `release_command` for a task"


def _missing_program(plan: ReplicaPlan, ended: RunExit, lines: Sequence[str], files: Collection[str]) -> Cause | None:
    if ended.code == NOT_FOUND and (name := _find(_NO_COMMAND, lines)):
        if name in _RUNTIMES:
            cure = "install it on the node"
        elif "/" in name:
            cure = "check the path, its #! line and its line endings"
        else:
            order = (*NODE_FILES, *PYTHON_FILES) if _RUNS_NODE.search(plan.command) else INSTALL_FILES
            cure = _install_cure(plan, order, files) or "check `command` in app.yaml"
        text = f"command not found: {_short(name)}; {cure}"
    elif ended.code == NOT_EXECUTABLE and (name := _find(_NO_PERMISSION, lines)):
        text = f"command is not executable: {_short(name)}; run `chmod +x` on it"
    elif name := _find(_NO_SCRIPT, lines):
        text = f"file not found: {_short(name)}; check `command` and `source` in app.yaml"
    else:
        return None
    return Cause(text, certain=True, crash=True, explained=True)


def _missing_module(plan: ReplicaPlan, lines: Sequence[str], files: Collection[str]) -> Cause | None:
    for pattern, order in ((_NO_PYTHON_MODULE, PYTHON_FILES), (_NO_NODE_MODULE, NODE_FILES)):
        if name := _find(pattern, lines):
            cure = _install_cure(plan, order, files)
            if name == "pkg_resources" and plan.install:  # no package has that name
                cure = f"add `setuptools<82` to {_short(plan.install)}"
            certain = bool(cure) and not plan.install
            cure = cure or f"list it in {order[0]} and set `install` in app.yaml"
            return Cause(f"module not found: {_short(name)}; {cure}", certain, crash=True, explained=True)
    return None


def _install_cure(plan: ReplicaPlan, order: Sequence[str], files: Collection[str]) -> str:
    if plan.install:
        return f"check that {_short(plan.install)} lists it"
    return next((f"add `install: {name}` to app.yaml" for name in order if name in files), "")


def _find(pattern: re.Pattern[str], lines: Sequence[str]) -> str | None:
    """Return the captured text of the last line that matches ("" without a group), or None."""
    for line in reversed(lines):
        if match := pattern.search(line[:500].rstrip()):
            return next((group for group in match.groups() if group), "")
    return None


def _short(name: str) -> str:
    return name if len(name) <= NAME_CHARACTERS_MAX else f"...{name[3 - NAME_CHARACTERS_MAX :]}"
