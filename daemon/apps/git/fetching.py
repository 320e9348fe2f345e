"""Runs the real git in the build sandbox, to look a ref up and to check out one commit.

git sees none of the machine's configuration, and only the credential for the repository's own server. A token reaches
it in a variable, and a deploy key in a folder in memory. Each concurrent fetch has a folder and a user of its own.
The lookups of followed branches come every minute, so their folders are in memory too.
"""

from __future__ import annotations

import os
import posixpath
import re
import secrets
import shlex
import shutil
import stat
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from copy import copy
from pathlib import Path

import trio

from daemon.apps.git.credentials import Credential, credential_for, remember_host
from daemon.apps.git.failures import explain_failure
from daemon.apps.git.source import COMMIT, Remote, Target, candidates, find_target
from daemon.apps.git.submodules import empty_submodules, submodule_remote
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from mesh.errors import (
    ExhaustedError,
    FailedError,
    FreecloudError,
    MissingError,
    RefusedError,
    UnavailableError,
    UsageError,
)
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.context import ReplicaContext
from scheduler.agent.disk_watch import DiskWatch
from scheduler.agent.replica_files import default_environment, give_tree, memory_folder, write_secrets
from scheduler.agent.tree_size import measure
from scheduler.builds.output import BuildLog
from scheduler.builds.owner_settings import CERTIFICATES, PROXIES, OwnerSettings, is_this_machine
from scheduler.builds.programs import SYSTEM_PATH, NodeInstallation, has_system_program
from scheduler.builds.store import digest
from scheduler.builds.workspace import START_S_MAX, follow_step
from scheduler.runtimes.procfs import boottime
from scheduler.runtimes.runtime import RENEWAL_LIMIT_S, Launch, ResourceLimits

SLOTS = 4
QUEUE_S, LOOKUP_S, FETCH_S = 900.0, 60.0, 900.0
MEMORY_BYTES = 1 << 30
FILES_MAX = 200_000
SUBMODULES_MAX = 50
OUTPUT_BYTES_MAX = 1 << 20
KNOWN_HOSTS_BYTES_MAX = 8192
LOOKUP_BYTES_MAX = 8 << 20
TOO_LARGE = "git.too-large"

LOOKUP = 'exec git ls-remote --symref -- "$@" >"$TMPDIR/refs"'
FETCH = """
git init -q --template= ${3:+"$3"} .
git fetch -q --depth=1 --no-tags --no-recurse-submodules -- "$1" "$2"
git checkout -q --detach 'FETCH_HEAD^{commit}'
"""
FETCH_SUBMODULE = """
cd "./$2"
commit=$(git rev-parse --verify "HEAD:$3") format=$(git rev-parse --show-object-format)
cd "./$3"
git init -q --template= --object-format="$format" .
git fetch -q --depth=1 --no-tags --no-recurse-submodules -- "$1" "$commit"
git checkout -q --detach "$commit"
"""
SETTINGS = {
    "core.hooksPath": os.devnull, "gc.auto": "0", "maintenance.auto": "false", "fetch.unpackLimit": "1",
    "http.lowSpeedLimit": "100", "http.lowSpeedTime": "120",
}  # fmt: skip
HELPER = """!f() { printf 'username=%s\\npassword=%s\\n' "$FETCH_USERNAME" "$FETCH_TOKEN"; }; f"""
"""git asks it only for URLs of the server that it is configured for, also after a redirect."""

SSH_OPTIONS = (
    "BatchMode=yes", "IdentitiesOnly=yes", "ConnectTimeout=30", "ServerAliveInterval=30", "UpdateHostKeys=no",
    "CheckHostIP=no", "GlobalKnownHostsFile=/dev/null", "LogLevel=ERROR",
)  # fmt: skip
NO_PACKAGE_SETTINGS = dict.fromkeys(("PIP_CONFIG_FILE", "NPM_CONFIG_USERCONFIG", "NPM_CONFIG_GLOBALCONFIG"), os.devnull)


class Fetcher:
    """Hands out this node's few places for checkouts."""

    def __init__(self, core: NodeCore, context: ReplicaContext) -> None:
        self._core, self._context = core, context
        self._free = list(range(SLOTS))
        self._room = trio.Semaphore(SLOTS)
        self._memory_prefix = f"freecloud-git-{digest(str(core.home.root.absolute()))[:12]}-"

    async def clear(self) -> None:
        """Stop and delete what an earlier daemon left in the places that are not in use."""
        for pattern in ("dockerfile-*", "schema-*"):
            for folder in await trio.Path(self._core.home.checkouts).glob(pattern):
                await trio.to_thread.run_sync(remove_tree, Path(folder))
        for left in await trio.to_thread.run_sync(self._left_in_memory):
            if (number := left.name.rpartition("-")[2]) in map(str, self._free):
                await self._context.runtime.abandon(left / number / "run")
                await trio.to_thread.run_sync(remove_tree, left)
        for _ in range(SLOTS):
            async with self._slot():
                continue

    def _left_in_memory(self) -> list[Path]:
        """List this node's folders in memory. Any user can create a name there. Blocks."""
        found = []
        with suppress(FailedError):  # the machine has no such folder
            for path in memory_folder().glob(f"{self._memory_prefix}*"):
                with suppress(FileNotFoundError):
                    if stat.S_ISDIR((status := path.lstat()).st_mode) and status.st_uid == os.geteuid():
                        found.append(path)
        return found

    def _make_in_memory(self, number: int) -> Path | None:
        """Create a folder in memory, if the machine has room for a lookup there. Blocks."""
        with suppress(FailedError, OSError):  # the lookup then uses the disk
            if shutil.disk_usage(root := memory_folder()).free >= 4 * LOOKUP_BYTES_MAX:
                (folder := root / f"{self._memory_prefix}{secrets.token_hex(8)}-{number}").mkdir(mode=0o700)
                return folder
        return None

    @asynccontextmanager
    async def open(self, remote: Remote, *, for_lookup: bool = False) -> AsyncIterator[Checkout]:
        """Provide an empty checkout of a repository, and delete it at the end of the block.

        Args:
            for_lookup: It will not fetch, so it is small and writes nothing to the disk.

        Raises:
            FreecloudError: A program or a deploy key is missing, or the server is on this machine and not allowed.
        """
        core, what = self._core, f"cannot fetch {remote.url}"
        for program, package in (("git", "git"), *[("ssh", "openssh-client")] * (remote.scheme == "ssh")):
            if not has_system_program(program, self._context.sandbox.rung):
                why, hint = f"node {core.config.name} has no {program}", f"install the package {package} there"
                raise FailedError(what, why=why, hint=hint, code="git.missing")
        await core.ledger.read_barrier(deadline=change_deadline(core))  # the login may have gone through another node
        credential = credential_for(core, remote)
        if remote.scheme == "ssh" and credential is None:
            hint = f"create one with `freecloud git key {remote.url}`, or use the repository's https:// URL"
            raise MissingError(what, why="the mesh has no deploy key for it", hint=hint, code="git.denied")
        ports = await self._local_ports(remote, what)
        async with self._slot(in_memory=for_lookup) as folder:
            checkout = Checkout(core, self._context, folder, remote, credential, ports, for_lookup)
            try:
                await trio.to_thread.run_sync(checkout.create)
            except OSError as error:
                raise FailedError(what, why=f"cannot create its folder: {error.strerror}", code="git.failed") from error
            yield checkout

    async def _local_ports(self, remote: Remote, what: str) -> tuple[int, ...]:
        address, host = f"{remote.host}:{remote.port}", remote.host.strip("[]")
        if address in self._core.config.network.local_git_hosts:
            return (remote.port,)
        port = remote.port if address.endswith(remote.server.rpartition("/")[2]) else None  # only if the URL names it
        if await trio.to_thread.run_sync(is_this_machine, host, port, abandon_on_cancel=True):
            hint = f"its owner can allow that by restarting the node with `--local-git-hosts {address}`"
            why = f"{remote.host} is the machine of node {self._core.config.name}"
            raise RefusedError(what, why=why, hint=hint, code="git.local")
        return ()

    @asynccontextmanager
    async def _slot(self, *, in_memory: bool = False) -> AsyncIterator[Path]:
        with trio.move_on_after(QUEUE_S) as waiting:
            await self._room.acquire()
        if waiting.cancelled_caught:
            why = f"other fetches have kept this node busy for {QUEUE_S:g} s"
            raise UnavailableError("cannot fetch the repository", why=why, hint="try again later", code="git.busy")
        number = self._free.pop(0)
        folder, memory = self._core.home.checkouts / str(number), None
        try:
            await self._context.runtime.abandon(folder / "run")
            await trio.to_thread.run_sync(remove_tree, folder)
            memory = await trio.to_thread.run_sync(self._make_in_memory, number) if in_memory else None
            yield folder if memory is None else memory / str(number)
        finally:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(remove_tree, memory or folder)
            self._free.append(number)
            self._room.release()


class Checkout:
    """The folder and the sandbox in which git works on one repository."""

    def __init__(
        self,
        core: NodeCore,
        context: ReplicaContext,
        folder: Path,
        remote: Remote,
        credential: Credential | None,
        local_ports: tuple[int, ...],
        for_lookup: bool,
    ) -> None:
        self._core, self._context, self._folder = core, context, folder
        self._credential, self._local_ports = credential, local_ports
        self._name, self._tmp = f"git.{folder.name}", folder / "tmp"
        self._owner = context.sandbox.owner_of(self._name)
        self._settings = OwnerSettings(folder / "settings", context.sandbox.rung, core.home.root)
        self._bytes_max = 2 * core.config.limits.archive_mib << 20  # the files, and git's copy of them
        if for_lookup:
            self._bytes_max = min(self._bytes_max, LOOKUP_BYTES_MAX)
        self._what = f"cannot fetch {remote.url}"
        self.remote = remote
        self.work = folder / "work" / remote.name
        self.unfetched: list[str] = []
        """Why submodules are empty. That matters only if the app's source contains them."""

    def create(self) -> None:
        """Create the folders, and load the owner's proxies and certificates. Blocks."""
        for passage in (self._folder.parent, self._folder, self.work.parent):
            passage.mkdir(mode=0o700, exist_ok=True)
            passage.chmod(0o711)
        own = self.work, self._tmp, self._settings.folder
        for folder in own:
            folder.mkdir(mode=0o700)
        (self._tmp / "known_hosts").write_text(self._credential.known_hosts if self._credential else "")
        wanted = (*PROXIES, "NO_PROXY", *CERTIFICATES)
        variables = {name: value for name, value in os.environ.items() if name.upper() in wanted}
        self._settings.load(variables | NO_PACKAGE_SETTINGS, NodeInstallation())
        for folder in own if self._owner is not None else ():
            give_tree(folder, self._owner or 0)

    async def look_up(self, ref: str) -> Target:
        """Find the commit that a branch or tag names now. A full commit id needs no request."""
        if COMMIT.fullmatch(ref):
            return Target(ref, ref)
        await self._run(LOOKUP, (self.remote.url, *candidates(ref)), LOOKUP_S)
        if target := find_target(ref, await trio.to_thread.run_sync(_read, self._tmp / "refs", OUTPUT_BYTES_MAX)):
            return target
        why = f"it has no branch or tag {ref}" if ref else "it is empty, or its default branch does not exist"
        hint = "a commit id needs all of its digits" if re.fullmatch("[0-9a-f]{7,}", ref) else "check --ref"
        raise MissingError(self._what, why=why, hint=hint, code="git.ref")

    async def fetch(self, target: Target) -> str:
        """Check a ref out into `work`, and return its commit. A branch may have moved since the lookup."""
        object_format = "--object-format=sha256" if len(target.commit) == 64 else ""
        await self._run(FETCH, (self.remote.url, target.ref, object_format), FETCH_S)
        commit = (await trio.to_thread.run_sync(_read, self.work / ".git" / "HEAD", 100)).strip()
        if not COMMIT.fullmatch(commit):
            raise FailedError(self._what, why="git checked out no commit", code="git.failed")
        await self._fetch_submodules()
        return commit

    async def _fetch_submodules(self) -> None:
        waiting, count, deadline = [(".", self.remote)], 0, trio.current_time() + FETCH_S
        while waiting:
            folder, parent = waiting.pop()
            try:
                listed = await trio.to_thread.run_sync(empty_submodules, self.work, folder)
            except UsageError, OSError, RuntimeError:  # the last one for a loop of links
                self.unfetched.append(f"{posixpath.normpath(f'{folder}/.gitmodules')} is not valid")
                continue
            for path, url in listed.items():
                whole, count = posixpath.normpath(f"{folder}/{path}"), count + 1
                left_s = deadline - trio.current_time()
                if count > SUBMODULES_MAX or left_s <= 0:
                    self.unfetched.append(f"a deploy fetches at most {SUBMODULES_MAX} submodules in {FETCH_S:g} s")
                    return
                try:
                    anonymous = self._without_credential(submodule_remote(url, parent))
                    await anonymous._run(FETCH_SUBMODULE, (anonymous.remote.url, folder, path), left_s)
                except FreecloudError as error:
                    self.unfetched.append(f"the submodule {whole} is not fetched: {error.why or error.what}")
                    await trio.to_thread.run_sync(_empty, self.work / whole)
                else:
                    waiting.append((whole, anonymous.remote))

    def _without_credential(self, remote: Remote) -> Checkout:
        """Return a view of this checkout that runs git for another repository."""
        other = copy(self)
        other.remote, other._credential, other._what = remote, None, f"cannot fetch {remote.url}"
        return other

    async def _run(self, script: str, arguments: Sequence[str], limit_s: float) -> None:
        run_folder, credential = self._folder / "run", self._credential
        try:
            log, key_folder = await trio.to_thread.run_sync(self._prepare_run, run_folder)
        except OSError as error:
            raise FailedError(self._what, why=f"cannot start git: {error.strerror}", code="git.failed") from error
        launch = self._launch(("/bin/sh", "-e", "-c", script, "sh", *arguments), run_folder, key_folder)
        try:
            run = await self._context.runtime.start(launch, deadline=trio.current_time() + START_S_MAX)
            watch = DiskWatch((self.work, self._tmp), self._bytes_max, entries_max=FILES_MAX)
            outcome = await follow_step(run, launch, log, watch, limit_s)
        finally:
            log.close()
        used_bytes, files = await trio.to_thread.run_sync(measure, (self.work, self._tmp), FILES_MAX)
        if (
            used_bytes > self._bytes_max
            or files > FILES_MAX
            or (not isinstance(outcome, str) and outcome.out_of_memory)
        ):
            why = f"a checkout may have {self._bytes_max >> 20} MiB (twice limits.archive_mib) and {FILES_MAX} files"
            raise ExhaustedError(f"the repository {self.remote.url} is too large", why=why, code=TOO_LARGE)
        if isinstance(outcome, str):
            raise UnavailableError(self._what, why=f"git {outcome}", code="git.unreachable")
        if outcome.code != 0:
            raise explain_failure(self._what, self.remote, log.recent, has_credential=credential is not None)
        if credential is not None and credential.private_key and not credential.known_hosts:
            keys = await trio.to_thread.run_sync(_read, self._tmp / "known_hosts", KNOWN_HOSTS_BYTES_MAX)
            await remember_host(self._core, self.remote, keys)

    def _prepare_run(self, run_folder: Path) -> tuple[BuildLog, Path | None]:
        """Return the log and the folder with the deploy key. Blocks."""
        remove_tree(run_folder)
        run_folder.mkdir(mode=0o700)
        credential = self._credential or Credential()
        log = BuildLog(self._folder / "git.log", self._context.allowance)
        log.hide([credential.token, *self._settings.credentials])
        return log, write_secrets({"key": credential.private_key} if credential.private_key else {}, self._owner)

    def _launch(self, command: tuple[str, ...], run_folder: Path, key_folder: Path | None) -> Launch:
        return Launch(
            replica_id=self._name,
            run_id=secrets.token_hex(8),
            group=self._name,
            command=command,
            environment=self._environment(key_folder),
            work=self.work,
            run_folder=run_folder,
            log=run_folder / "output.log",
            readable=(self._settings.folder, *self._settings.readable),
            writable=(self._tmp,),
            secrets_folder=key_folder,
            limits=ResourceLimits(cpu=2.0, memory_bytes=MEMORY_BYTES, disk_bytes=self._bytes_max),
            exclusive=False,
            renewal_limit_s=RENEWAL_LIMIT_S,
            entitled=boottime(),
            local_ports=tuple(sorted({*self._local_ports, *self._settings.local_ports})),
        )

    def _environment(self, key_folder: Path | None) -> dict[str, str]:
        remote, credential, settings = self.remote, self._credential or Credential(), dict(SETTINGS)
        variables = {**default_environment(self._tmp, self._tmp), **self._settings.environment}
        variables |= {"PATH": ":".join(SYSTEM_PATH), "GIT_TERMINAL_PROMPT": "0", "GIT_CONFIG_NOSYSTEM": "1"}
        variables["GIT_ALLOW_PROTOCOL"] = "http:https" if remote.scheme == "http" else remote.scheme
        variables["GIT_CEILING_DIRECTORIES"] = str(self.work.parent)
        if bundle := variables.get("SSL_CERT_FILE"):
            variables.setdefault("GIT_SSL_CAINFO", bundle)
        if credential.token:
            settings[f"credential.{remote.server}.helper"] = HELPER
            variables |= {"FETCH_USERNAME": credential.username, "FETCH_TOKEN": credential.token}
        if key_folder is not None:
            checking = "yes" if credential.known_hosts else "accept-new"
            options = *SSH_OPTIONS, f"StrictHostKeyChecking={checking}", "UserKnownHostsFile=${TMPDIR}/known_hosts"
            words = ["ssh", "-F", os.devnull, "-i", str(key_folder / "key"), *(f"-o{each}" for each in options)]
            variables["GIT_SSH_COMMAND"] = shlex.join(words)
        for number, (key, value) in enumerate(settings.items()):
            variables |= {f"GIT_CONFIG_KEY_{number}": key, f"GIT_CONFIG_VALUE_{number}": value}
        return variables | {"GIT_CONFIG_COUNT": str(len(settings))}


def _empty(folder: Path) -> None:
    """Remove what a failed fetch has left of a submodule. Blocks."""
    remove_tree(folder)
    folder.mkdir()


def _read(path: Path, bytes_max: int) -> str:
    """Read the start of a file that git wrote. A link or a special file counts as empty. Blocks."""
    if not os.path.lexists(path) or not stat.S_ISREG(path.lstat().st_mode):
        return ""
    with path.open("rb") as file:
        return file.read(bytes_max).decode(errors="replace")
