"""Starts the reference mesh, and drives its programs and nodes."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from bench.processes import processes, tree
from cli.backup.passphrase import VARIABLE as PASSPHRASE_VARIABLE
from scheduler.runtimes.procfs import start_time_of
from tests.e2e import images, registry
from tests.e2e.catalog import Login
from tests.e2e.cluster import COMMAND, Cluster, Daemon, cluster, wait_until
from tests.e2e.isolation import is_apart
from tests.e2e.leftovers import members_in
from tests.e2e.pebble import Pebble, needs_pebble, pebble, wait_for_certificate
from tests.e2e.ports import proxy
from tests.e2e.postgres_clients import send_signal
from tests.e2e.reference import compose_project
from tests.e2e.reference.commands import COMMAND_S, run
from tests.e2e.reference.programs import ENTRIES, PROGRAMS, Program, install, install_entry
from tests.tools.package_cache import PackageCache, package_cache

NODES = 3
ANSWER_S = 600.0
PASSPHRASE = "the reference mesh's passphrase"

PATIENT = {"FREECLOUD_TIMING": "patient"}
"""The `environment` for a test that does not depend on timeouts, and must pass on a busy machine."""

FIRST_MARK = "installed"
"""Each program stores this at its installation. A program answers when its client can read it."""


def missing(only: Collection[str] = PROGRAMS) -> str | None:
    """Return the reason why a mesh with these programs cannot run here, or None."""
    if not is_apart():
        return "the reference mesh needs its own network namespace: run pytest as root, with -n"
    if needs_pebble.args[0]:
        return str(needs_pebble.kwargs["reason"])
    return (images.missing() or registry.missing()) if "compose" in only else None


class ReferenceMesh:
    """A cluster with its programs. A method's `via` is the node that a client connects to; by default any that runs."""

    cluster: Cluster

    def __init__(
        self,
        folder: Path,
        ca: Pebble,
        cache: PackageCache,
        environment: Mapping[str, str],
        command: Sequence[str] = COMMAND,
        uid: int | None = None,
        prefix: tuple[str, ...] = (),
    ) -> None:
        self.ca, self.cache = ca, cache
        self.programs: dict[str, Program] = {}
        self.domains: dict[str, str] = {}
        """The domain of each program that has one."""
        self._folder, self._environment, self._command, self._uid = folder, environment, command, uid
        self._prefix = prefix or ("setpriv", f"--reuid={uid}", f"--regid={uid}", "--clear-groups")
        self._running = ExitStack()
        self._clusters = 0
        self.backups = self._owned_folder("backups")

    @property
    def node(self) -> Daemon:
        """The first node that runs."""
        return next(node for node in self.cluster.nodes if node.pid is not None)

    def start(self, count: int) -> None:
        """Start an empty cluster in a new folder, in place of the present one."""
        self._running.close()
        self._clusters += 1
        self.cluster = self._running.enter_context(cluster(self._owned_folder(f"m{self._clusters}"), self._command))
        self.cluster.environment |= self._environment
        if self._uid is not None:
            self.cluster.environment["HOME"] = str(self._owned_folder("user"))
        self.add_nodes(count)

    def add_nodes(self, count: int) -> None:
        for _ in range(count):
            number = len(self.cluster.nodes) + 1
            node, flags = self._new_node(number)
            if self._uid is not None:
                node.prefix = self._prefix
            token = run(self.node, "invite").out.strip() if self.cluster.nodes else None
            self.cluster.nodes.append(node)
            done = node.join(token, *flags) if token else node.up(*flags)
            assert done.status == 0, done.err
        self.cluster.settle()

    def install(self, name: str, *words: object) -> None:
        """Install one of `PROGRAMS`, or under this name the entry that `words` give to `catalog install`."""
        node = self.node
        self.programs[name] = install_entry(name, node, *words) if words else install(name, node, self._folder / name)
        self.cluster.wait_applied()
        self.write(name, FIRST_MARK)

    def add_domain(self, name: str) -> None:
        """Give a program the domain NAME.example.com, and wait until its client works over HTTPS."""
        self.serve_domain(name)
        self.wait_until_answers(name)

    def serve_domain(self, name: str) -> None:
        """Add the domain, and wait until all nodes have its certificate and no replica has the old URL."""
        app, domain = self.programs[name].apps[0], f"{name}.example.com"
        before = self.replicas(app)
        added = run(self.node, "domains", "add", domain, "--app", app, "--json").json
        self.domains[name] = domain
        for node in self.cluster.nodes:
            wait_for_certificate(node, domain)
        if "restart" in added:
            wait_until(
                f"{app} restarts with its new URL", lambda: before.keys().isdisjoint(self.replicas(app)), ANSWER_S
            )

    def schedule_backups(self) -> None:
        """Schedule a daily backup to `backups`, and wait for the first one."""
        run(self.node, "backup", "schedule", "set", self.backups, "--every", "24h", "--keep", "7")
        self._wait_for_backup()

    def back_up(self) -> Path:
        """Run the backup schedule now, and return its archive."""
        run(self.node, "backup", "schedule", "run", "--yes")
        return self._wait_for_backup()

    def restore(self, archive: Path, count: int = NODES) -> None:
        """Destroy the cluster, and restore an archive into a new one at the same URLs. It has no backup schedule."""
        self.start(count)
        run(self.node, "backup", "restore", archive)

    def replicas(self, app: str) -> dict[str, str]:
        """Return the name of each replica's node, by replica id."""
        return {each["id"]: each["node"] for each in self.node.client.get(f"/v1/apps/{app}")["placed"]}

    @contextmanager
    def login(self, name: str, via: Daemon | None = None) -> Iterator[Login]:
        node, program = via or self.node, self.programs[name]
        app = node.client.get(f"/v1/apps/{program.apps[0]}")
        if app["kind"] == "service":
            with proxy(node, app["name"], f"0:{app['port']}") as forwarded:
                yield Login("", forwarded["address"], program.user, program.password)
        else:
            url = app["urls"][0].removesuffix("/").removesuffix(":80")
            assert name not in self.domains or url.startswith(f"https://{self.domains[name]}"), url
            address = node.addresses["https" if url.startswith("https:") else "ingress"]
            yield Login(url, address, program.user, program.password, self.ca.client_context())

    def write(self, name: str, mark: str, via: Daemon | None = None) -> None:
        with self.login(name, via) as login:
            self.programs[name].client.write(login, mark)

    def read(self, name: str, mark: str, via: Daemon | None = None) -> None:
        with self.login(name, via) as login:
            self.programs[name].client.read(login, mark)

    def check_safe(self, name: str, via: Daemon | None = None) -> None:
        with self.login(name, via) as login:
            self.programs[name].client.check_safe(login)

    def wait_until_answers(
        self, name: str, mark: str = FIRST_MARK, via: Daemon | None = None, limit_s: float = ANSWER_S
    ) -> None:
        """Wait until all apps of a program are healthy, and its client can sign in and read the mark."""

        def answers() -> bool:
            for app in self.programs[name].apps:
                found = (via or self.node).client.get(f"/v1/apps/{app}")
                assert found["healthy"] == found["replicas"] == len(found["placed"]), found["placed"]
            _named(name, partial(self.read, mark=mark, via=via))
            return True

        wait_until(f"{name} answers", answers, limit_s, poll_s=1.0)

    def write_all(self, mark: str, via: Daemon | None = None) -> None:
        """Store a mark of lower-case letters and digits in every program. Nothing is retried."""
        self._for_all(partial(self.write, mark=mark, via=via))

    def read_all(self, mark: str, via: Daemon | None = None) -> None:
        """Assert that every program has a mark. Nothing is retried."""
        self._for_all(partial(self.read, mark=mark, via=via))

    def wait_until_all_answer(
        self, mark: str = FIRST_MARK, via: Daemon | None = None, limit_s: float = ANSWER_S
    ) -> None:
        self._for_all(partial(self.wait_until_answers, mark=mark, via=via, limit_s=limit_s))

    def cut_power(self, *nodes: Daemon) -> None:
        """Kill every process of these running nodes, or of all, at once. The kernel keeps their unsynced writes."""
        daemons = [(node, node.pid) for node in nodes or self.cluster.nodes]
        frozen: set[int] = set()
        while True:  # stopped processes cannot fork, or react to the end of the others
            everything = processes()
            found = {each for node, pid in daemons if pid is not None for each in tree(everything, pid, node.home)}
            found.update(*(members_in(node.home) for node, _ in daemons))
            if found <= frozen:
                break
            send_signal(found - frozen, signal.SIGSTOP)
            frozen |= found
        send_signal(frozen, signal.SIGKILL)
        wait_until("the nodes' processes end", lambda: not any(map(start_time_of, frozen)))
        for node, _ in daemons:
            node.destroy()

    def power_on(self, *nodes: Daemon) -> None:
        """Start these nodes, or all, at once."""
        with ThreadPoolExecutor(len(self.cluster.nodes)) as pool:
            for done in pool.map(Daemon.up, nodes or self.cluster.nodes):
                assert done.status == 0, done.err

    def _new_node(self, number: int) -> tuple[Daemon, list[str]]:
        """Return a node that has not started, and its flags."""
        return self.cluster.new_node(f"n{number}"), self.ca.flags(number)

    def _for_all(self, action: Callable[[str], None]) -> None:
        """Run an action for all programs at once, and report each one that fails."""
        with ThreadPoolExecutor(len(PROGRAMS)) as pool:
            attempts = [pool.submit(_named, name, action) for name in self.programs]
        if errors := [error for attempt in attempts if (error := attempt.exception())]:
            raise AssertionError("\n".join(map(str, errors))) from errors[0]

    def _wait_for_backup(self) -> Path:
        def ended() -> dict | None:
            schedule = self.node.client.get("/v1/backup/schedule")["schedule"]
            is_waiting = datetime.fromisoformat(schedule["next_at"]) <= datetime.now(UTC)
            is_due = schedule["running"] or schedule["requested_at"] or is_waiting
            return schedule if not is_due and (schedule["last_success"] or schedule["failures"]) else None

        schedule = wait_until("the backup ends", ended, COMMAND_S, poll_s=0.5)
        assert not schedule["failures"] and schedule["last_success"]["complete"], schedule
        return Path(schedule["last_success"]["location"])

    def _owned_folder(self, name: str) -> Path:
        (folder := self._folder / name).mkdir(exist_ok=True)
        if self._uid is not None:
            os.chown(folder, self._uid, self._uid)
        return folder


def _named(name: str, action: Callable[[str], None]) -> None:
    """Turn any error of a program's client into a failed assertion that names the program."""
    try:
        action(name)
    except Exception as error:
        raise AssertionError(f"{name}: {type(error).__name__}: {error}") from error


@contextmanager
def reference_mesh(
    folder: Path,
    only: Sequence[str] = PROGRAMS,
    *,
    nodes: int = NODES,
    command: Sequence[str] = COMMAND,
    uid: int | None = None,
    prefix: tuple[str, ...] = (),
    environment: Mapping[str, str] | None = None,
) -> Iterator[ReferenceMesh]:
    """Start the mesh, and yield it when all programs answer and the first backup is complete.

    The first entry of `only` that has a URL gets the domain, but Gitea if it is among them.

    Args:
        folder: Other users must be able to pass through it, as through that of `bench.meshes.scratch`.
        command: The program of the nodes, such as that of `tests.e2e.wheel.install_wheel`.
        uid: The ordinary user who runs the nodes and commands. It cannot run the compose project.
        prefix: The command that switches to that user, if `setpriv` is not enough.
        environment: Further variables of the nodes.
    """
    assert set(only) <= {*PROGRAMS, *ENTRIES}, f"choose among {', '.join(sorted({*PROGRAMS, *ENTRIES}))}"
    assert not (why := missing(only)), why
    with pebble(folder / "ca") as ca:
        new = partial(ReferenceMesh, command=command, uid=uid, prefix=prefix)
        with installed_mesh(new, folder, ca, only, nodes, environment or {}) as mesh:
            yield mesh


@contextmanager
def installed_mesh[M: "ReferenceMesh"](
    new: Callable[..., M], folder: Path, ca: Pebble, only: Sequence[str], nodes: int, environment: Mapping[str, str]
) -> Iterator[M]:
    """Do the work of `reference_mesh`, for the kind of mesh that `new` returns."""
    with ExitStack() as stack:
        cache = stack.enter_context(package_cache())
        variables = cache.environment | ca.environment
        variables |= {"FREECLOUD_TIMING": "default", PASSPHRASE_VARIABLE: PASSPHRASE}
        if "compose" in only:
            server = stack.enter_context(registry.registry(folder / "registry", password=False))
            compose_project.push_images(server, folder / "images")
            variables |= server.environment
        mesh = new(folder, ca, cache, variables | dict(environment))
        stack.enter_context(mesh._running)
        mesh.start(nodes)
        for name in only:
            mesh.install(name)
        with_url = [name for name in only if name in ENTRIES and mesh.node.client.get(f"/v1/apps/{name}")["urls"]]
        if with_url:
            mesh.add_domain("gitea" if "gitea" in with_url else with_url[0])
        mesh.schedule_backups()
        mesh.wait_until_all_answer()
        yield mesh
