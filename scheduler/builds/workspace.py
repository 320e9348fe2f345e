"""The sandbox in which an app's dependency install and build command run, one after another."""

from __future__ import annotations

import os
import re
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import trio

from mesh.errors import FailedError
from mesh.text_files import encoding_of
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.disk_watch import DiskWatch
from scheduler.agent.replica_files import default_environment, give_tree, link_poetry, link_python, node_for
from scheduler.builds.output import BuildLog, failure_cause, version_advice
from scheduler.builds.owner_settings import OwnerSettings
from scheduler.builds.programs import SYSTEM_PATH, NodeInstallation, has_system_program
from scheduler.builds.store import AppBuilds, venv_is_ready
from scheduler.builds.toolchain import Restore, Toolchain
from scheduler.manifest.manifest import Resources
from scheduler.manifest.masking import HIDDEN, masked_setting, masked_text
from scheduler.runtimes.capacity import node_capacity
from scheduler.runtimes.logs import LogPosition
from scheduler.runtimes.messages import BUILD_FAILED, STEP_BEGIN, STEP_END, ReplicaPlan
from scheduler.runtimes.procfs import boottime
from scheduler.runtimes.runtime import (
    RENEW_EVERY_S,
    RENEWAL_LIMIT_S,
    Launch,
    NodeAppLimits,
    ResourceLimits,
    Run,
    RunExit,
    Runtime,
)
from scheduler.runtimes.sandbox import Sandbox

STEP_S_MAX = 900.0
START_S_MAX = 20.0
RELAY_EVERY_S = 0.2

CPU = 2.0
MEMORY_BYTES = 6 << 30
MEMORY_BYTES_MIN = 512 << 20
DISK_BYTES = 16 << 30
FILES_MAX = 1_000_000
PIDS = 1024
DESCRIPTORS = 16384
SOURCE_FILE_BYTES_MAX = 8 << 20

NOT_SECRET = (
    "FREECLOUD_DB_HOST", "FREECLOUD_DB_PORT", "FREECLOUD_DB_NAME", "FREECLOUD_DB_USER", "PGHOST", "PGPORT",
    "PGDATABASE", "PGUSER", "PGSSLMODE", "PGCHANNELBINDING", "PGCONNECT_TIMEOUT",
)  # fmt: skip
"""These arrive with the secrets, but masking them would hide the app's name and 127.0.0.1 in the output."""

CACHES = {
    "PIP_CACHE_DIR": "pip", "UV_CACHE_DIR": "uv", "NPM_CONFIG_CACHE": "npm", "YARN_CACHE_FOLDER": "yarn",
    "COREPACK_HOME": "corepack", "GOCACHE": "go-build", "GOMODCACHE": "go-modules",
}  # fmt: skip
NON_INTERACTIVE = {
    "NO_COLOR": "1", "GIT_TERMINAL_PROMPT": "0", "PIP_NO_INPUT": "1", "PIP_PROGRESS_BAR": "off",
    "PIP_DISABLE_PIP_VERSION_CHECK": "1", "PIP_ROOT_USER_ACTION": "ignore", "NPM_CONFIG_PROGRESS": "false",
    "NPM_CONFIG_UPDATE_NOTIFIER": "false", "NPM_CONFIG_AUDIT": "false", "NPM_CONFIG_FUND": "false",
    "COREPACK_ENABLE_DOWNLOAD_PROMPT": "0", "TURBO_TELEMETRY_DISABLED": "1",
}  # fmt: skip


def build_error(what: str, hint: str = "") -> FailedError:
    """Make the error for a failure that the release itself caused."""
    return FailedError(what, hint=hint, code=BUILD_FAILED)


def build_limits(app: ReplicaPlan | Resources, allowance: NodeAppLimits) -> ResourceLimits:
    """Return the limits of a build, which are at least those of the app."""
    half_of_machine = node_capacity().memory_bytes // 2 >> 20 << 20
    return ResourceLimits(
        cpu=max(app.cpu, CPU),
        memory_bytes=max(app.memory_bytes, MEMORY_BYTES_MIN, min(MEMORY_BYTES, half_of_machine)),
        disk_bytes=max(app.disk_bytes, DISK_BYTES),
        pids=max(allowance.pids, PIDS),
        descriptors=max(allowance.descriptors, DESCRIPTORS),
    )


def read_source_file(source: Path, name: str) -> str | None:
    """Read a text file of the source before any step has run; None if there is no such file."""
    if "\0" in name:
        return None
    path = (source / name).resolve()
    if not path.is_relative_to(source.resolve()) or not path.is_file():
        return None
    if path.stat().st_size > SOURCE_FILE_BYTES_MAX:
        raise build_error(f"{name} is larger than {SOURCE_FILE_BYTES_MAX >> 20} MiB")
    content = path.read_bytes()
    # pip also honours a `# coding:` line, and each tool reports a file that it cannot read.
    return content.decode(encoding_of(content), "replace")


@dataclass(slots=True)
class Workspace:
    """Runs the install and build commands of one app build in a sandbox, and logs their output.

    Args:
        source: The unpacked source, which the steps change in place.
        secret_values: The app's secrets by name.
        tools: The app's packages from conda-forge.
        restore: Set on a node that has saved builds.
        fetched: The directories of the package managers that the build has downloaded.
        defaults: Variables for all further steps. The app's own override them.
        exported: Variables for the replicas, likewise.
        source_programs: Directories of the source for the PATH of the build command and the replicas.
        bun_formats: Those of the bun.lock files that the release ships.
    """

    plan: ReplicaPlan
    builds: AppBuilds
    source: Path
    runtime: Runtime
    sandbox: Sandbox
    allowance: NodeAppLimits
    log: BuildLog
    secret_values: Mapping[str, str]
    tools: Toolchain = field(default_factory=Toolchain)
    restore: Restore | None = None
    fetched: list[Path] = field(default_factory=list)
    defaults: dict[str, str] = field(default_factory=dict)
    exported: dict[str, str] = field(default_factory=dict)
    source_programs: list[str] = field(default_factory=list)
    bun_formats: list[str] = field(default_factory=list)
    node: NodeInstallation = field(init=False)
    _settings: OwnerSettings = field(init=False)
    _advice: str = ""  # from any step so far, because npm only warns about a Node.js that is too old

    @property
    def owner(self) -> int | None:
        """The build's user. It is the same for every build of the app, because it owns the app's cache."""
        return self.sandbox.owner_of(self._name)

    @property
    def python(self) -> Path:
        """The app's interpreter."""
        return self.tools.python or self.sandbox.interpreter.path

    @property
    def seen_source(self) -> Path:
        """The source as the steps see it. Replicas see their copy there too, so paths in the output stay valid."""
        return self.sandbox.work_at or self.source

    @property
    def tmp(self) -> Path:
        return self.builds.scratch / "tmp"

    @property
    def programs(self) -> Path:
        return self.builds.scratch / "bin"

    @property
    def owner_variables(self) -> Mapping[str, str]:
        """The node owner's index, proxy and certificate settings."""
        return self._settings.environment

    @property
    def owner_npm(self) -> Mapping[str, str]:
        """The node owner's npm settings, by their names in .npmrc."""
        return self._settings.npm

    @property
    def _path(self) -> tuple[Path, ...]:
        return *(folder / "bin" for folder in self.fetched), *self.tools.path, self.programs

    @property
    def _name(self) -> str:
        return f"{self.plan.app}.build"

    def create(self) -> None:
        """Create the scratch directories and load the owner's settings. Blocks."""
        builds, home = self.builds, self.builds.folders.apps.parent
        uid = os.getuid() if self.owner is None else self.owner
        if builds.cache.exists() and builds.cache.lstat().st_uid != uid:  # the node has another sandbox now
            remove_tree(builds.cache)
        self._settings = OwnerSettings(builds.scratch / "settings", self.sandbox.rung, home)
        for folder in (builds.scratch, builds.cache, builds.run, self.tmp, self.programs, self._settings.folder):
            folder.mkdir(mode=0o700, exist_ok=True)
        builds.scratch.chmod(0o711)
        self.programs.chmod(0o755)
        link_python(self.programs, self.sandbox)
        link_poetry(self.programs, self.plan, self.sandbox)
        self.node = node_for(self.plan, self.sandbox, home)
        self.node.link(self.programs)
        self._settings.load(os.environ, self.node)
        hidden = [value for name, value in self.secret_values.items() if name not in NOT_SECRET]
        hidden += [value for name, value in self.plan.environment if masked_setting(f"env.{name}", value) == HIDDEN]
        self.log.hide([*self._settings.credentials, *hidden])
        if self.owner is not None:
            os.chown(builds.cache, uid, uid)
            for folder in (self.source, self.tmp, self._settings.folder):
                give_tree(folder, uid)

    def has_program(self, name: str) -> bool:
        """Check whether a step would find this program on its PATH."""
        return any((folder / name).exists() for folder in self._path) or has_system_program(name, self.sandbox.rung)

    async def can_reuse(self, folder: Path) -> bool:
        """Check whether a Python environment or a tool is ready, after restoring a saved one if necessary."""
        if self.restore is not None:
            return await self.restore(folder)
        return await trio.to_thread.run_sync(venv_is_ready, folder)

    def export(self, variables: Mapping[str, str]) -> None:
        """Set variables for all further steps and for the replicas. Paths in the source are adjusted for each copy."""
        self.defaults |= variables
        self.exported |= variables

    def write_temporary(self, name: str, text: str) -> Path:
        """Write a file into the steps' TMPDIR. Blocks."""
        self.replace_file(self.tmp / name, text)
        return self.tmp / name

    def replace_file(self, path: Path, text: str) -> None:
        """Write a file that belongs to the build's user. Blocks."""
        remove_tree(path)
        path.unlink(missing_ok=True)  # an earlier step may have left a link there
        with path.open("x", encoding="utf-8") as file:
            file.write(text)
        if self.owner is not None:
            os.chown(path, self.owner, self.owner)

    def install_variables(self, *texts: str) -> dict[str, str]:
        """Return the manifest's `env` and the secrets that an installer needs.

        Those are its own settings and the variables that these files name as ${NAME}. Install scripts are third-party
        code, so they get no other secret.
        """
        named = {name for text in texts for name in re.findall(r"\$\{(\w+)", text)}
        values = dict(self.plan.environment)
        values |= {
            name: value
            for name, value in self.secret_values.items()
            if name in named
            or re.match(r"PIP_|NPM_CONFIG_|YARN_|HTTPS?_PROXY$", name.upper())
            or (self.plan.uses_uv and name.startswith("UV_"))
        }
        return {name: value for name, value in values.items() if name != "PATH"}

    async def run(
        self,
        kind: str,
        title: str,
        command: Sequence[str],
        variables: Mapping[str, str],
        *,
        path: Sequence[Path] = (),
        readable: Sequence[Path] = (),
        writable: Sequence[Path] = (),
    ) -> None:
        """Run one step in the source directory, and relay its output.

        Args:
            kind: What the log and the error call the step, such as "install".
            command, variables: The step gets `seen_source` wherever they name `source`.
            variables: Override the owner's settings.
            path: Directories to put first on PATH.

        Raises:
            FailedError: With the code BUILD_FAILED if the step failed or reached a limit.
        """
        started = trio.current_time()
        launch = self._launch(command, self._environment(variables, path), readable, writable)
        self.log.recent.clear()
        self.log.note(STEP_BEGIN + masked_text(title))
        while self._settings.notes:
            self.log.note(self._settings.notes.pop(0))
        try:
            await trio.to_thread.run_sync(self._clear_run_folder)
            run = await self.runtime.start(launch, deadline=started + START_S_MAX)
            watch = DiskWatch((self.source, *launch.writable), launch.limits.disk_bytes, entries_max=FILES_MAX)
            self._check(kind, await follow_step(run, launch, self.log, watch, STEP_S_MAX))
        except BaseException as error:
            self.log.note(STEP_END + (error.what if isinstance(error, FailedError) else f"{kind} was interrupted"))
            raise
        self.log.note(f"{STEP_END}{kind} finished in {trio.current_time() - started:.1f} s")

    def _clear_run_folder(self) -> None:
        remove_tree(self.builds.run)
        self.builds.run.mkdir(mode=0o700)

    def _environment(self, variables: Mapping[str, str], path: Sequence[Path]) -> dict[str, str]:
        environment = {
            **default_environment(self.source, self.tmp),
            "PATH": ":".join([*map(str, (*path, *self._path)), *SYSTEM_PATH]),
            **dict(self.tools.variables),
        }
        caches = {name: str(self.builds.cache / folder) for name, folder in CACHES.items()}
        for layer in (self._settings.environment, NON_INTERACTIVE | caches, self.defaults, variables):
            # npm and the proxy variables are read in either case, so a later layer must replace both spellings.
            replaced = {name.upper() for name in layer if re.match(r"NPM_CONFIG_|\w+_PROXY$", name.upper())}
            environment = {name: value for name, value in environment.items() if name.upper() not in replaced}
            environment |= {name: value for name, value in layer.items() if "\0" not in value}
        return environment | {"FREECLOUD_APP": self.plan.app}

    def _launch(
        self, command: Sequence[str], environment: Mapping[str, str], readable: Sequence[Path], writable: Sequence[Path]
    ) -> Launch:
        settings, runtimes = self._settings, (*self.node.readable, *self.tools.readable, *self.fetched)
        source, seen = str(self.source), str(self.seen_source)
        return Launch(
            replica_id=self._name,
            run_id=secrets.token_hex(8),
            group=f"build.{self.plan.app}",
            command=self.tools.activated([word.replace(source, seen) for word in command]),
            environment={name: value.replace(source, seen) for name, value in environment.items()},
            work=self.source,
            work_at=self.sandbox.work_at,
            run_folder=self.builds.run,
            log=self.builds.run / "output.log",
            readable=(self.programs, settings.folder, *runtimes, *settings.readable, *readable),
            writable=(self.tmp, self.builds.cache, *writable),
            secrets_folder=None,
            limits=build_limits(self.plan, self.allowance),
            exclusive=False,
            renewal_limit_s=RENEWAL_LIMIT_S,
            entitled=boottime(),
            local_ports=tuple(sorted(settings.local_ports)),
            is_build=True,
            memory_advice="set resources.memory above that in app.yaml",
        )

    def _check(self, kind: str, outcome: RunExit | str) -> None:
        if isinstance(outcome, str) or outcome.out_of_memory:
            raise build_error(f"{kind} failed: {outcome}")
        self._advice = version_advice(self.log.recent) or self._advice
        if outcome.code == 0:
            return
        cause = re.sub(rf"(?<![\w.@\])-]){re.escape(str(self.seen_source))}/", "", failure_cause(self.log.recent))
        if outcome.reason != "exited":
            raise FailedError(f"{kind} was interrupted: {outcome}")
        if "no space left on device" in cause.lower():
            raise FailedError(f"{kind} failed: this node's disk is full", hint="see `freecloud disk`")
        raise build_error(f"{kind} failed: {cause or outcome}", self._advice)


async def follow_step(run: Run, launch: Launch, log: BuildLog, watch: DiskWatch, limit_s: float) -> RunExit | str:
    """Relay output until the step ends; return its exit, or the limit that it reached. Cancelling stops it."""
    outcome: RunExit | str = f"timed out after {limit_s:g} s"
    position = LogPosition(0, 0)

    async def supervise(scope: trio.CancelScope) -> None:
        nonlocal outcome, position
        renewed = trio.current_time()
        while True:
            await trio.sleep(RELAY_EVERY_S)
            with trio.CancelScope(shield=True):  # a lost position would repeat lines
                position = await trio.to_thread.run_sync(log.relay_file, launch.log, position)
            if trio.current_time() - renewed > RENEW_EVERY_S / 2:
                renewed = trio.current_time()
                await run.renew(boottime())
                if exceeded := await trio.to_thread.run_sync(_look, watch):
                    outcome = exceeded
                    scope.cancel()

    try:
        with trio.move_on_after(limit_s) as scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(supervise, scope)
                outcome = await run.wait_exit()
                scope.cancel()
    finally:
        with trio.CancelScope(shield=True):
            if run.facts.exit is None:
                await run.stop(0.0)
            await trio.to_thread.run_sync(log.relay_file, launch.log, position)
    return outcome


def _look(watch: DiskWatch) -> str | None:
    try:
        return watch.look() if watch.is_due() else None
    except FileNotFoundError:  # the step removed one of its own directories
        return None
