"""The file server that a replica with both `command` and `root` has in front of its own server.

It is a second run with a sandbox and a port of its own, and without the app's variables and secrets. It serves the
files in `root`, and relays all other requests to the app's port. It holds no state, so a new daemon replaces it instead
of adopting it.
"""

from __future__ import annotations

import secrets
from dataclasses import replace
from functools import partial

import trio

from mesh.errors import FailedError, FreecloudError
from scheduler import ports
from scheduler.agent.context import ReplicaContext, bare_launch
from scheduler.agent.health import HealthProbe
from scheduler.agent.replica_files import ReplicaFolder, default_environment, user_of
from scheduler.manifest.manifest import MIB, Stop
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.procfs import boottime
from scheduler.runtimes.runtime import RENEWAL_LIMIT_S, Launch, Run

MEMORY_BYTES = 128 * MIB
START_S_MAX = 20.0
CONNECT_S = 5.0
POLL_S = 0.02


class FrontEnd:
    """Keeps the file server of one replica running. It does nothing until `serve` is called."""

    def __init__(self, plan: ReplicaPlan, around: ReplicaContext, folder: ReplicaFolder) -> None:
        self._plan, self._around, self._folder = plan, around, folder
        self._run_folder = folder.path / "front"
        self._run: Run | None = None
        self._server_port = 0
        self.port_given = 0
        self.port = 0  # 0 until it listens

    async def serve(self, server_port: int) -> int:
        """Return its port, after starting it unless it runs for this port of the app.

        Raises:
            FailedError: It does not start.
        """
        if self.port and server_port == self._server_port and not await self._is_closed():
            return self.port
        await self.stop()
        self.port_given = ports.free_port(self._around.rng, self._around.ports_given())
        self._server_port, deadline = server_port, trio.current_time() + START_S_MAX
        try:
            launch = await trio.to_thread.run_sync(self._launch)
            run = self._run = await self._around.runtime.start(launch, deadline=deadline)
        except (FreecloudError, OSError) as error:
            raise FailedError(f"cannot serve {self._plan.root}: {error}") from error
        while await self._is_closed():
            if not await run.renew(boottime()) or trio.current_time() > deadline:
                raise FailedError(f"cannot serve {self._plan.root}: the file server ended: {await run.stop(0.0)}")
            await trio.sleep(POLL_S)
        self.port = self.port_given
        return self.port

    async def renew(self) -> None:
        if self._run is not None:
            await self._run.renew(boottime())

    async def stop(self) -> None:
        """End it, or what an earlier daemon left of it. Requests have been drained, or have lost their server."""
        run, self._run, self.port = self._run, None, 0
        if run is not None:
            await run.stop(0.0)
        if self._plan.has_front_end:
            await self._around.runtime.abandon(self._run_folder)

    async def _is_closed(self) -> bool:
        failure = await HealthProbe(self.port_given, "", "", CONNECT_S).check()
        return failure is not None and failure.refused

    def _launch(self) -> Launch:
        from scheduler.static.launch import prepare_static_server

        plan, around, folder = self._plan, self._around, self._folder
        self._run_folder.mkdir(mode=0o700, exist_ok=True)
        prepare = partial(prepare_static_server, root=plan.root, spa=plan.spa)
        command, readable = prepare(folder.path, folder.work, around.sandbox.interpreter.path)
        addresses = {"PORT": str(self.port_given), "FREECLOUD_SERVER_PORT": str(self._server_port)}
        launch = replace(
            bare_launch(plan, around, folder, secrets.token_hex(8), boottime()),
            group=f"{plan.replica_id}-front",
            command=command,
            environment=default_environment(around.sandbox.work_at or folder.work, folder.tmp) | addresses,
            run_folder=self._run_folder,
            log=self._run_folder / "output.log",
            readable=readable,
            limits=around.allowance.limits(plan.cpu, MEMORY_BYTES, plan.disk_bytes),
            memory_reserved_bytes=0,
            exclusive=False,
            renewal_limit_s=RENEWAL_LIMIT_S,
            stop=Stop(),
            user=user_of(plan),
            uses=(),
            database=0,
            local_ports=(self._server_port,),
            work_at=around.sandbox.work_at,
        )
        if not plan.volumes:
            return launch
        from scheduler.volumes.mount_points import with_served_folders

        return with_served_folders(launch, plan)
