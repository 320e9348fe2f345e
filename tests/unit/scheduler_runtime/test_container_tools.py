"""Tools that run as the root of a node's containers, and the hostile program in a container and in a build step."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

import pytest
import trio

from mesh.errors import DeadlineError, RefusedError
from scheduler.containers.host import ContainerHost
from scheduler.containers.model import IMAGE_FOLDER, NODE_ADDRESS, Mount
from scheduler.containers.requirements import ROOT_IDS
from scheduler.runtimes.process import ProcessRuntime
from tests.e2e.images import PAGE
from tests.unit.scheduler_runtime.containers import BROKERS, SYSTEM_PYTHON, Containers, open_containers, processes_named
from tests.unit.scheduler_runtime.launching import bare_sandbox
from tests.unit.scheduler_runtime.targets import FAR, REMOTE_PORT, targets
from tests.unit.scheduler_runtime.test_container_runs import greet, unique_seconds
from tests.unit.scheduler_runtime.test_sandbox import HOSTILE

pytestmark = pytest.mark.nightly

TRIES = (
    HOSTILE.read_text()
    + f"""
import json
aims = targets_from(os.environ)
loopback = ("neighbour_tcp", "neighbour_udp", "api", "ingress", "mesh")
gateway = aims._replace(**{{name: getattr(aims, name).replace("127.0.0.1", "{NODE_ADDRESS}") for name in loopback}})
results = [attempt_all(aims), attempt_all(gateway)]
got = sorted({{name for each in results for name, result in each.items() if result == "got it"}})
print(json.dumps({{"tried": len(results[1]), "got": got, "far": said_by("{FAR}", {REMOTE_PORT})}}))
"""
)

OF_ROOT = {"hold_a_capability", "become_another_user", "type_into_a_terminal"}
"""Root in a container does these within the container, whose terminals are its own."""


async def hostile_aims(node: Containers, aims: dict[str, str]) -> dict[str, str]:
    """Start a neighbour with the same user ids, and return the variables that name all targets."""
    launch = node.launch("echo theirs > /data; echo up; sleep 600")
    neighbour = await node.start(launch, "up")
    os.link(launch.work / "upper" / "data", launch.work / "data")
    (launch.work.parent / "record.bin").write_text("the daemon's")
    return aims | {
        "HOSTILE_HOME": str(node.home),
        "HOSTILE_NEIGHBOUR_FOLDER": str(launch.work.parent),
        "HOSTILE_DAEMON": str(os.getpid()),
        "HOSTILE_NEIGHBOUR_PROCESS": str(neighbour.facts.group),
    }


def check_report(lines: list[str], allowed: set[str]) -> None:
    [report] = [json.loads(line) for line in lines if line.startswith('{"tried"')]
    assert set(report["got"]) - allowed == set()
    assert report["tried"] >= 40
    assert report["far"], "without a network the refusals would prove nothing"


@BROKERS
@pytest.mark.parametrize("user", ["root", "app"])
async def test_a_container_and_a_command_in_it_get_nowhere(user: str, broker: dict[str, bool], home: Path) -> None:
    async with open_containers(home, **broker) as node:
        with targets() as aims:
            environment = await hostile_aims(node, aims)
            run = await node.with_system() | {"user": user, "workdir": "/tmp"}
            system = Path(aims["HOSTILE_SYSTEM_FOLDER"]).parent  # visible, with the owners that the machine gave it
            run["mounts"] += (Mount(system, str(system), writable=True),)
            changes: dict[str, Any] = {"command": (SYSTEM_PYTHON, "-c", TRIES), "environment": environment}
            allowed = OF_ROOT if user == "root" else {"type_into_a_terminal"}
            check_report(await node.say("", run, **changes), allowed)
            launch = node.launch("echo up; sleep 600", run)
            await node.start(launch, "up")
            check_report((await node.finish(node.inside(launch, "", **changes)))[1], allowed)


@BROKERS
async def test_a_build_step_gets_nowhere(broker: dict[str, bool], home: Path) -> None:
    async with open_containers(home, **broker) as node, node.host.scratch() as context:
        with targets() as aims:
            variables = " ".join(f"{name}={value}" for name, value in (await hostile_aims(node, aims)).items())
            base = (await node.with_system())["image_id"]
            (context / "tries.py").write_text(TRIES)
            steps = f"FROM {base}\nCOPY tries.py /\nENV {variables}\nRUN {SYSTEM_PYTHON} /tries.py\n"
            (context / "Dockerfile").write_text(steps)
            await node.host.give(context)
            words = ("build", "--pull-never", "--isolation", "rootless", "--network", "host", "-v", "/usr:/usr:ro")
            command = node.host.buildah(*words, str(context))
            lines = await node.tool(command, network=True, storage=True, builds=True, readable=[context])
    check_report(lines, OF_ROOT)


async def test_what_a_build_step_deletes_is_absent_from_the_container(home: Path) -> None:
    async with open_containers(home) as node, node.host.scratch() as context:
        steps = "RUN rm -r /www /home/app && mkdir /www\nRUN touch /www/new"
        (context / "Dockerfile").write_text(f"FROM {node.image_id}\n{steps}\n")
        await node.host.give(context)
        words = ("build", "--quiet", "--layers", "--pull-never", "--isolation", "rootless", "--network", "host")
        lines = await node.tool(node.host.buildah(*words, str(context)), storage=True, builds=True, readable=[context])
        assert await node.say("find /www /home", {"image_id": lines[-1]}) == ["/www", "/www/new", "/home"]


async def test_a_tool_sees_only_what_it_is_given(home: Path) -> None:
    async with open_containers(home) as node, node.host.scratch() as given, node.host.scratch() as results:
        (given / "download").touch(mode=0o600)
        await node.host.give(given)
        script = f"""
            cat {given}/download {IMAGE_FOLDER}/www/index.html; stat -c %u {IMAGE_FOLDER}/home/app; ls {home}/containers
            touch {given}/x {IMAGE_FOLDER}/x 2>&1 | grep -c Read-only; mount -t tmpfs none /run 2>/dev/null || echo no
            echo $WORD > {results}/out; chown 1000 {results}/out; printf %5000s | tr ' ' x
        """
        options = {"readable": [given], "writable": [results], "environment": {"WORD": "written"}}
        lines = await node.tool(["sh", "-c", script], image_id=node.image_id, **options)
        assert lines == [PAGE.strip(), "1000", "scratch", "2", "no", "x" * 4096, "x" * 904]
        assert (results / "out").read_text() == "written\n"
        assert (results / "out").stat().st_uid == node.host.root_id + 1000
    assert list((home / "containers" / "scratch").iterdir()) == []


@BROKERS
async def test_a_tool_reaches_only_its_local_ports(broker: dict[str, bool], home: Path) -> None:
    async with open_containers(home, **broker) as node, trio.open_nursery() as nursery:
        listeners = [(await trio.open_tcp_listeners(0, host="127.0.0.1"))[0] for _ in range(2)]
        nursery.start_soon(trio.serve_listeners, greet, listeners)
        allowed, closed = (each.socket.getsockname()[1] for each in listeners)
        script = f"for port in {allowed} {closed}; do busybox nc $0 $port 2>/dev/null || echo refused; done"
        assert await node.tool(["sh", "-c", script, "127.0.0.1"], local_ports=[allowed]) == ["hello", "refused"]
        lines = await node.tool(["sh", "-c", script, NODE_ADDRESS], local_ports=[allowed], builds=True)
        assert lines == ["hello", "refused"]
        assert await node.tool(["sh", "-c", script, "127.0.0.1"]) == ["refused", "refused"]
        nursery.cancel_scope.cancel()


async def test_a_tool_is_killed_at_its_deadline_and_by_a_failing_callback(home: Path) -> None:
    def refuse(line: str) -> None:
        raise LookupError(line)

    async with open_containers(home) as node:
        seconds = unique_seconds()
        with pytest.raises(DeadlineError, match="sleep did not finish in time"):
            await node.host.run_tool(["sleep", seconds], deadline=trio.current_time() + 1)
        with pytest.raises(LookupError, match="first"):
            await node.host.run_tool(["sh", "-c", f"echo first; sleep {seconds}"], on_line=refuse)
        assert processes_named(seconds) == []


async def test_a_host_keeps_its_ids_and_deletes_what_was_left(home: Path) -> None:
    async with open_containers(home) as node:
        (node.host.folder / "scratch" / "left").mkdir()
    async with open_containers(home, seed="another node id") as again:
        assert again.host.root_id == node.host.root_id
        assert again.host.root_id in ROOT_IDS
        assert not (node.host.folder / "scratch" / "left").exists()


async def test_a_node_without_a_socket_broker_refuses(home: Path) -> None:
    with pytest.raises(RefusedError, match="cannot run containers: it has no sandbox that filters the network"):
        await ContainerHost.open(home / "containers", ProcessRuntime(bare_sandbox()), bare_sandbox())
