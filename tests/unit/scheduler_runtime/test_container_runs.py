"""Real containers under the shim: their files, users, network, end, and the commands that run inside them."""

from __future__ import annotations

import os
import secrets
import signal
import socket
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from mesh.errors import FailedError
from scheduler.agent.container_checks import CommandProbe
from scheduler.containers import wrapping
from scheduler.containers.model import NODE_ADDRESS, Mount
from scheduler.containers.sockets import container_socket, listening_addresses
from scheduler.manifest.container_spec import Container, Ulimit
from scheduler.manifest.manifest import Stop
from scheduler.runtimes import etc_files
from scheduler.runtimes.process import ProcessRuntime
from scheduler.runtimes.procfs import boottime, read_file, start_time_of
from scheduler.runtimes.runtime import Run
from scheduler.runtimes.shim_memory import descendants
from tests.e2e.images import PAGE, PORT, Entry
from tests.unit.scheduler_runtime.containers import (
    BROKERS,
    LIMITS,
    SYSTEM_PYTHON,
    Containers,
    fetch_page,
    make_containers,
    open_containers,
    output,
    processes_named,
)
from tests.unit.scheduler_runtime.launching import soon
from tests.unit.scheduler_runtime.targets import FAR, remote_machine

pytestmark = pytest.mark.nightly

SERVE = f"httpd -p {PORT} -h /www; echo up; exec sleep 600"


@pytest.fixture
def node(home: Path) -> Iterator[Containers]:
    opened = trio.run(make_containers, home)
    yield opened
    trio.run(opened.aclose)


def unique_seconds() -> str:
    """Return an argument for `sleep` by which its process can be found."""
    return f"600.{secrets.randbelow(10**12)}"


async def wait_gone(pids: list[int]) -> None:
    while any(map(start_time_of, pids)):  # noqa: ASYNC110 - they are not this process's children
        await trio.sleep(0.01)


# --- files and users ---------------------------------------------------------------------------------------------


async def test_layers_apply_in_order_with_their_deletions(node: Containers) -> None:
    first = {"data/old": "1", "data/kept": "1", "hidden/inner": "1", "owned": Entry("x", owner=999)}
    second = {"data/.wh.old": "", "data/kept": "2", "hidden/.wh..wh..opq": "", "hidden/new": "2"}
    image_id = await node.unpack(layers=[first, second, *({f"many/{number}": ""} for number in range(20))])
    script = "find /data /hidden -type f | sort; cat /data/kept; echo; stat -c %u /owned; ls /many | wc -l"
    launch = node.launch(script, {"image_id": image_id})
    assert (await node.finish(launch))[1] == ["/data/kept", "/hidden/new", "2", "999", "20"]


@pytest.mark.parametrize("was_volatile", [False, True], ids=["kept", "mounted by an earlier version"])
async def test_the_next_run_finds_the_writable_layer_as_it_was(node: Containers, was_volatile: bool) -> None:
    script = "rm -r /www; mkdir -m 0 /closed; chown 77 /closed"
    first = node.launch(script, {"is_volatile": was_volatile})
    await node.finish(first)
    second = node.launch("test ! -e /www && stat -c '%u %a' /closed", work=first.work)
    assert (await node.finish(second))[1] == ["77 0"]


async def test_the_writable_layer_is_measured_and_deleted_without_following_links(node: Containers, home: Path) -> None:
    launch = node.launch(f"head -c 3000000 /dev/urandom > /big; ln -s {home}/identity /link; chown -h 500 /big /link")
    await node.finish(launch)
    assert 3_000_000 <= await node.host.measure(launch.work) < 3_200_000
    size, entries = await node.host.usage(launch.work / "upper" / "big", launch.work / "upper" / "link", home / "none")
    assert (size // 100_000, entries) == (30, 2)
    await node.host.remove_tree(launch.work)
    assert await node.host.measure(launch.work) == 0
    assert (home / "identity" / "node.pem").read_text() == "secret"


async def test_mounts_nest_and_keep_their_mode(node: Containers, home: Path) -> None:
    for name in ("outer", "inner"):
        (home / name).mkdir(mode=0o700)
        await node.host.give(home / name)
    (home / "file").write_text("setting\n")
    mounts = (
        Mount(home / "inner", "/data/inner"),
        Mount(home / "outer", "/data", writable=True),
        Mount(home / "file", "/etc/app/file"),
    )
    script = """
        cat /etc/app/file; for folder in /data /data/inner /etc /scratch /dev/shm; do
        touch $folder/x 2>/dev/null && echo $folder; done; df -k /scratch /dev/shm | awk 'NR > 1 {print $2}'
    """
    run = {"mounts": mounts, "read_only": True, "tmpfs": (("/scratch", 1 << 20),), "shm_bytes": 2 << 20}
    assert await node.say(script, run) == ["setting", "/data", "/scratch", "/dev/shm", "1024", "2048"]
    assert (home / "outer" / "x").stat().st_uid == node.host.root_id


async def test_an_images_links_redirect_no_mount_and_reveal_no_file(node: Containers, home: Path) -> None:
    (home / "volume").mkdir()
    (home / "accounts").write_text("leak:x:42:42::/:/bin/sh\n")
    await node.host.give(home / "volume")
    links = {"data": f"../../../../..{home}/identity", "etc/hosts": f"{home}/planted", "etc/passwd": f"{home}/accounts"}
    image_id = await node.unpack(files={name: Entry(link=target) for name, target in links.items()})
    run = {"image_id": image_id, "mounts": (Mount(home / "volume", "/data", writable=True),)}
    assert await node.say("touch /data/x; ls /data/", run) == ["x"]
    assert (os.listdir(home / "volume"), os.listdir(home / "identity")) == (["x"], ["node.pem"])  # noqa: PTH208
    assert not (home / "planted").exists()
    ended, lines = await node.finish(node.launch("id", run | {"user": "leak"}))
    assert (ended.code, lines) == (126, ["freecloud: user leak is not in the image's /etc/passwd"])


async def test_a_link_is_refused_as_the_source_of_a_mount(node: Containers, home: Path) -> None:
    (home / "link").symlink_to(home / "identity")
    ended, lines = await node.finish(node.launch("ls /data", {"mounts": (Mount(home / "link", "/data"),)}))
    assert (ended.code, lines) == (126, [f"freecloud: cannot mount {home}/link: it is a symbolic link"])


async def test_a_named_user_gets_its_home_low_ports_and_setuid_programs(node: Containers) -> None:
    files = {"bin/setuid-id": Entry(Path("/usr/bin/id"), 0o4755), "etc/group": "app:x:1000:\nstaff:x:50:app\n"}
    run = await node.with_system(files) | {"user": "app", "workdir": "/new/folder"}
    script = "id -G; echo $HOME $PWD; httpd -p 80 && setuid-id -u > /dev/stdout; grep CapEff /proc/self/status"
    assert await node.say(script, run) == ["1000 50", "/home/app /new/folder", "0", "CapEff:\t" + "0" * 16]


async def test_root_drops_its_privileges_as_official_images_do(node: Containers) -> None:
    script = "mkdir /data; chown app /data; exec su app -c 'touch /data/x; id -u > /dev/stderr'"
    assert await node.say(script) == ["1000"]
    run = {"cap_drop": ("ALL",), "cap_add": ("CHOWN",)}
    assert await node.say("grep CapBnd /proc/self/status", run) == ["CapBnd:\t" + "0" * 15 + "1"]


async def test_failures_to_start_are_explained(node: Containers) -> None:
    ended, lines = await node.finish(node.launch("", command=("absent",)))
    assert ended.code == 126
    assert '"absent": executable file not found' in lines[0]
    with pytest.raises(FailedError, match="it is not unpacked on this node"):
        await node.start(node.launch("true", {"image_id": "0" * 64}))


async def test_the_environment_reaches_no_disk_and_no_command_line(node: Containers, home: Path) -> None:
    secret = secrets.token_hex(16)
    environment = {"PASSWORD": secret, "odd.name-1": "a\nb é"}
    launch = node.launch(f'[ "${{#PASSWORD}}" = 32 ] && {SERVE}', environment=environment)
    run = await node.start(launch, "up")
    inner = await node.start(node.inside(launch, "echo ${#PASSWORD}; sleep 600", environment=environment), "32")
    pids = [pid for each in (run, inner) for pid in (each.facts.shim_pid, *descendants(each.facts.shim_pid))]
    assert not [pid for pid in pids if secret.encode() in read_file(f"/proc/{pid}/cmdline")]
    files = [path for path in home.rglob("*") if path.is_file() and not path.is_symlink()]
    assert launch.run_folder / wrapping.PLAN_NAME in files
    assert not [path for path in files if secret.encode() in path.read_bytes()]
    mounts = [line.split() for line in read_file(f"/proc/{run.facts.group}/mounts").decode().splitlines()]
    assert [kind for _, place, kind, *_ in mounts if place == "/container"] == ["tmpfs"]


# --- ending ------------------------------------------------------------------------------------------------------


async def test_the_stop_signal_goes_once_to_the_first_process_and_the_network_stays(node: Containers) -> None:
    child = "(trap 'echo child' USR1; while :; do sleep 0.05; done) &"
    script = f"{child} trap 'echo first; sleep 0.3; nc {FAR} 80 | head -c 12; exit 7' USR1; echo up; wait"
    launch = node.launch(script, stop=Stop("SIGUSR1"))
    with remote_machine():
        ended = await (await node.start(launch, "up")).stop(20)
    assert (ended.code, ended.reason, output(launch)) == (7, "stopped", ["up", "first", "HTTP/1.1 200"])


async def test_a_first_process_that_ignores_the_signal_is_killed_unless_it_has_an_init(node: Containers) -> None:
    assert (await (await node.start(node.launch(SERVE), "up")).stop(0.3)).signal == signal.SIGKILL
    assert (await (await node.start(node.launch(SERVE, {"init": True}), "up")).stop(20)).code == 128 + signal.SIGTERM


@pytest.mark.parametrize("with_groups", [True, False], ids=["cgroups", "polling"])
async def test_a_container_over_its_memory_limit_is_reported(with_groups: bool, home: Path) -> None:
    async with open_containers(home, with_groups=with_groups) as node:
        command = (SYSTEM_PYTHON, "-c", "import time; held = b'x' * (200 << 20); time.sleep(600)")
        limits = replace(LIMITS, memory_bytes=64 << 20)
        ended, _ = await node.finish(node.launch("", await node.with_system(), command=command, limits=limits))
    assert (ended.out_of_memory, ended.signal) == (True, signal.SIGKILL)


async def test_a_container_sees_its_limits(node: Containers) -> None:
    script = "cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes 2>/dev/null; ulimit -n; ulimit -u"
    assert await node.say(script) == [str(LIMITS.memory_bytes), str(LIMITS.descriptors), str(LIMITS.pids)]


@pytest.mark.parametrize("paused", [False, True], ids=["running", "paused"])
async def test_a_killed_shim_leaves_no_process_and_no_mount(paused: bool, home: Path) -> None:
    """The daemon's sweep is not called, and there is no cgroup to sweep."""
    async with open_containers(home, with_groups=False) as node:
        launch = node.launch("setsid su app -c 'echo up; sleep 600' & exec su app -c 'sleep 600'")
        run = await node.start(launch, "up")
        await node.start(node.inside(launch, "echo in; sleep 600"), "in")
        pids = descendants(run.facts.shim_pid) + descendants(node.runs[-1].facts.shim_pid)
        assert node.host.is_in_use(node.image_id)
        assert str(home).encode() not in read_file("/proc/self/mountinfo")
        if paused:
            assert await run.pause()
        os.kill(run.facts.shim_pid, signal.SIGKILL)
        await wait_gone(pids)
        assert len(pids) >= 7
        assert not node.host.is_in_use(node.image_id)


async def test_a_container_ends_with_its_lease_or_its_network(node: Containers) -> None:
    ended, _ = await node.finish(node.launch(SERVE, exclusive=True, renewal_limit_s=1.0))
    assert ended.reason == "no contact with the daemon for 1 s"
    launch = node.launch(SERVE)
    run = await node.start(launch, "up")
    [slirp] = [pid for pid in descendants(run.facts.shim_pid) if read_file(f"/proc/{pid}/comm") == b"slirp4netns\n"]
    os.kill(slirp, signal.SIGKILL)
    assert (await run.wait_exit()).code == 126
    assert output(launch)[-1] == "freecloud: the container lost its network: slirp4netns was killed by signal 9"


async def test_a_new_daemon_adopts_a_container_and_can_pause_it(node: Containers) -> None:
    launch = node.launch(SERVE)
    first = await node.start(launch, "up")
    runtime = ProcessRuntime(node.sandbox)
    run = await runtime.adopt(launch.run_folder, launch.run_id, entitled=boottime(), deadline=soon())
    assert run is not None
    assert run.facts.pid == first.facts.pid
    assert await run.pause()
    assert all(b"State:\tT" in read_file(f"/proc/{pid}/status") for pid in descendants(run.facts.shim_pid))
    assert await run.resume() == ""
    assert await fetch_page(launch) == PAGE.encode()


# --- the network -------------------------------------------------------------------------------------------------


async def test_sockets_belong_to_the_current_run(node: Containers) -> None:
    launch = node.launch(f"httpd -p 127.0.0.1:81; {SERVE}")
    with pytest.raises(FileNotFoundError):
        await container_socket(launch.run_folder)
    run = await node.start(launch, "up")
    assert [await fetch_page(launch) for _ in range(20)] == [PAGE.encode()] * 20
    assert await listening_addresses(launch.run_folder) == [("127.0.0.1", 81), ("::", PORT)]
    await run.stop(0)
    command = ("sh", "-c", f"echo new > /www/index.html; {SERVE.replace('up', 'again')}")
    run = await node.start(replace(launch, run_id=secrets.token_hex(8), command=command), "again")
    assert await fetch_page(launch) == b"new\n"
    await run.stop(0)
    with pytest.raises(ConnectionRefusedError):
        await container_socket(launch.run_folder)


async def greet(stream: trio.SocketStream) -> None:
    await stream.send_all(b"hello\n")


@BROKERS
async def test_a_container_reaches_its_services_and_local_ports_only(broker: dict[str, bool], home: Path) -> None:
    async with open_containers(home, **broker) as node, trio.open_nursery() as nursery:
        listeners = [(await trio.open_tcp_listeners(0, host="127.0.0.1"))[0] for _ in range(3)]
        nursery.start_soon(trio.serve_listeners, greet, listeners)
        database, service, closed = (each.socket.getsockname()[1] for each in listeners)
        asked = []

        async def daemon_double() -> None:
            with trio.socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
                await listener.bind(str(home / "services.sock"))
                listener.listen()
                with (await listener.accept())[0] as shim:
                    asked.append(await shim.recv(100))
                    await shim.send(b"direct %d" % service)

        nursery.start_soon(daemon_double)
        targets = f'"{NODE_ADDRESS} {database}" "db.local 5432" "{NODE_ADDRESS} {closed}"'
        lines = await node.say(
            f"for target in {targets}; do nc $target 2>/dev/null || echo refused; done",
            environment={"PORT": str(closed)},
            database=database,
            uses=(("db.local", "postgres"),),
            services_socket=home / "services.sock",
        )
        nursery.cancel_scope.cancel()
    assert (lines, asked) == (["hello", "hello", "refused"], [b"1 find postgres 5432 keys"])


@pytest.mark.parametrize("networks", [(), ("proxy",)], ids=["through slirp4netns", "through the shim"])
async def test_a_running_container_follows_a_replaced_resolv_conf_to_a_resolver_on_loopback(
    node: Containers, home: Path, monkeypatch: pytest.MonkeyPatch, networks: tuple[str, ...]
) -> None:
    (home / "resolv.conf").write_text("nameserver 127.0.0.54\n")
    monkeypatch.setattr(etc_files, "RESOLVER", str(home / "resolv.conf"))
    record = bytes.fromhex("c00c000100010000003c0004") + socket.inet_aton(FAR)

    async def resolver_double() -> None:
        while True:
            query, client = await server.recvfrom(512)
            await server.sendto(query[:2] + bytes.fromhex("81800001000100000000") + query[12:] + record, client)

    with trio.socket.socket(type=socket.SOCK_DGRAM) as server:
        await server.bind(("127.0.0.53", 53))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(resolver_double)
            script = "echo up; while :; do timeout 1 nslookup -type=a far.test; sleep 0.1; done"
            launch = node.launch(script, {"networks": networks})
            run = await node.start(launch, "up")
            (home / "new").write_text("nameserver 127.0.0.53\n")
            (home / "new").rename(home / "resolv.conf")
            while f"Address: {FAR}" not in output(launch):
                await run.renew(boottime())  # which wakes the shim
                await trio.sleep(0.1)
            nursery.cancel_scope.cancel()


# --- commands inside ---------------------------------------------------------------------------------------------


async def test_a_command_has_the_containers_user_files_network_and_restrictions(node: Containers) -> None:
    facts = "id; pwd; grep -E '^(Cap|Seccomp:)' /proc/self/status; readlink /proc/self/ns/net"
    run = {"user": "app", "workdir": "/tmp", "cap_drop": ("KILL",)}
    launch = node.launch(f"({facts}) > facts; {SERVE}", run)
    await node.start(launch, "up")
    script = f"({facts}) | cmp - facts && echo $WORD; exit 3"
    ended, lines = await node.finish(node.inside(launch, script, environment={"WORD": "same"}))
    assert (ended.code, lines) == (3, ["same"])
    ended, seen = await node.converse(node.inside(launch, "echo ready; read line; echo $line"), b"typed\n")
    assert (ended.code, seen) == (0, b"ready\ntyped\n")


@pytest.mark.parametrize("is_inside", [True, False], ids=["command", "container"])
async def test_a_terminal_has_its_size_and_interrupts(is_inside: bool, node: Containers) -> None:
    script = "trap 'exit 5' INT; until stty size 2>&1 | grep '33 77'; do :; done; echo ready; while :; do sleep 1; done"
    launch = node.launch(SERVE if is_inside else script)
    if is_inside:
        await node.start(launch, "up")
    ended, seen = await node.converse(node.inside(launch, script) if is_inside else launch, b"\x03", "xterm")
    assert (ended.code, seen.split()[:3]) == (5, [b"33", b"77", b"ready"])


@pytest.mark.parametrize("end", ["exit", "stop", "kill"])
async def test_a_commands_processes_end_with_it_even_without_cgroups(end: str, home: Path) -> None:
    async with open_containers(home, with_groups=False) as node:
        launch, seconds = node.launch(SERVE), unique_seconds()
        await node.start(launch, "up")
        script = f"(setsid sleep {seconds} &); echo in; until [ -e /end ]; do sleep 0.05; done"
        run = await node.start(node.inside(launch, script), "in")
        while not (pids := processes_named(seconds)):  # noqa: ASYNC110
            await trio.sleep(0.01)
        if end == "exit":
            await node.finish(node.inside(launch, "touch /end"))
        elif end == "stop":
            assert (await run.stop(20)).signal == signal.SIGTERM
        else:
            os.kill(run.facts.shim_pid, signal.SIGKILL)
        await wait_gone(pids)
        assert await fetch_page(launch) == PAGE.encode()


async def test_a_command_needs_a_running_container(node: Containers) -> None:
    launch = node.launch("echo up")
    await node.finish(launch)
    ended, lines = await node.finish(node.inside(launch, "true"))
    assert (ended.code, lines) == (126, ["freecloud: the container is not running"])


async def test_a_container_gets_its_ulimits_and_may_size_a_huge_memory_file(node: Containers) -> None:
    script = "dd if=/dev/null of=/dev/shm/code bs=1M seek=2097152 2>/dev/null && ulimit -Sn && ulimit -Hn && ulimit -t"
    ulimits = (Ulimit("cpu", -1, -1), Ulimit("nofile", 100, 200))
    assert await node.say(script, {"ulimits": ulimits}) == ["100", "200", "unlimited"]


async def test_a_container_can_ping_itself(node: Containers) -> None:
    assert any("1 packets received" in line for line in await node.say("ping -c 1 127.0.0.1"))


async def test_a_health_command_that_cannot_be_executed_is_told_from_one_that_fails(
    node: Containers, home: Path
) -> None:
    image_id = await node.unpack(files={"bin/check": "#!/bin/absent\n"})
    container = node.launch(SERVE, {"image_id": image_id})
    await node.start(container, "up")

    async def run_inside(command: tuple[str, ...], folder: Path, log: Path) -> Run:
        return await node.start(node.inside(container, "", command=command, run_folder=folder, log=log))

    unusable = ("curl localhost", "/absent", "/www/index.html", "check", "curl localhost 2>/dev/null || exit 1")
    for command in (*unusable, "sh -c 'exit 127'", "curl a || test -e /a", "wget -q localhost:1"):
        spec = Container(health_command=command, docker_defaults=True)
        failure = await CommandProbe(spec, 30.0, run_inside, home / "health", home / "log").check()
        assert failure is not None and failure.cannot_run == (command in unusable), (home / "log").read_text()
