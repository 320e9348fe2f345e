"""Ordinary programs run at every sandbox level, and an app's shared memory is its own."""

from __future__ import annotations

import os
import random
import secrets
import shutil
import socket
import subprocess
import tempfile
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from scheduler.agent.replica_files import write_secrets
from scheduler.ports import free_port
from scheduler.runtimes import confine
from scheduler.runtimes.etc_files import hosts_file
from scheduler.runtimes.listening import listening_addresses
from scheduler.runtimes.logs import read_tail
from scheduler.runtimes.process import ProcessRuntime
from scheduler.runtimes.runtime import Launch
from scheduler.runtimes.sandbox import PRIVATE_TMP_BYTES, Sandbox, SandboxLevel
from scheduler.runtimes.sandbox_probe import LADDER
from scheduler.runtimes.socket_rules import WRONG_PORT
from tests.tiers import missing_in_kernel
from tests.unit.scheduler_runtime.launching import hear, launch_python, soon
from tests.unit.scheduler_runtime.rungs import GROUPS, give, rung

NO_PROCESS = (1 << 22) + 1

every_level = pytest.mark.parametrize("which", LADDER, ids=lambda which: which.value)


async def with_mounts(which: SandboxLevel, home: Path) -> Sandbox:
    sandbox = await rung(which, home)
    if which is not SandboxLevel.BUBBLEWRAP and not sandbox.own_mounts:
        can_mount = subprocess.run(["unshare", "-rm", "mount", "-t", "tmpfs", "none", "/dev/shm"], capture_output=True)
        assert can_mount.returncode != 0, "the probe missed that this machine has mount namespaces"
        pytest.skip("no mount namespaces on this machine")
    return sandbox


def app(sandbox: Sandbox, home: Path, code: str, replica_id: str = "web-1", **changes: Any) -> Launch:
    return give(sandbox, launch_python(home / "apps" / replica_id, code, spoken=True, **changes), replica_id)


def log_of(launch: Launch) -> list[str]:
    return [line.text for line in read_tail(launch.log, 100, 1 << 20)[0]]


async def result_of(sandbox: Sandbox, launch: Launch) -> dict[str, Any]:
    async with hear(launch) as caller:
        run = await ProcessRuntime(sandbox, groups=GROUPS).start(launch, deadline=soon())
        assert (await run.wait_exit()).code == 0, "\n".join(log_of(launch))
        return await caller.hear()


@pytest.mark.nightly_except("bubblewrap", "landlock")
@every_level
async def test_python_has_a_user_a_host_name_and_multiprocessing(which: SandboxLevel, home: Path) -> None:
    sandbox = await with_mounts(which, home)
    code = """
import getpass, grp, multiprocessing, pwd, subprocess
from multiprocessing import shared_memory
with multiprocessing.Lock(), multiprocessing.Pool(2) as pool:
    squares = pool.starmap(pow, [(2, 2), (3, 2)])
memory = shared_memory.SharedMemory(create=True, size=4096)
memory.close()
memory.unlink()
me = pwd.getpwuid(os.getuid())
names = [getpass.getuser(), me.pw_name, grp.getgrgid(os.getgid()).gr_name, subprocess.getoutput("whoami")]
hosts = {found[4][0] for name in ("localhost", socket.gethostname()) for found in socket.getaddrinfo(name, 80)}
shm = os.statvfs("/dev/shm")
open("/tmp/" + os.environ["FREECLOUD_RUN"], "w").close()
os.unlink("/tmp/" + os.environ["FREECLOUD_RUN"])
tell(squares=squares, names=names, home=me.pw_dir, hosts=list(hosts), shm=shm.f_blocks * shm.f_frsize,
     passwd_is_writable=os.access("/etc/passwd", os.W_OK))
"""
    if which is not SandboxLevel.BUBBLEWRAP:
        code = code.replace(", socket.gethostname())", ",)")  # the host's own name
    launch = app(sandbox, home, code)
    result = await result_of(sandbox, launch)
    size = result.pop("shm")
    if sandbox.sized_tmp or sandbox.own_mounts:
        assert size == PRIVATE_TMP_BYTES
    assert result == {
        "squares": [4, 9],
        "names": ["app"] * 4,
        "home": str(launch.work),
        "hosts": ["127.0.0.1"],
        "passwd_is_writable": False,
    }


async def test_a_run_with_the_longest_name_has_a_host_name(home: Path) -> None:
    sandbox = await rung(SandboxLevel.BUBBLEWRAP, home)
    code = "tell(address=socket.gethostbyname(socket.gethostname()))"
    launch = app(sandbox, home, code, f"{'a' * 40}.{'j' * 30}.123456")
    assert await result_of(sandbox, launch) == {"address": "127.0.0.1"}


@pytest.mark.skipif(not Path("/etc/ssl/private").is_dir(), reason="needs /etc/ssl/private")
@pytest.mark.parametrize("which", [SandboxLevel.BUBBLEWRAP, SandboxLevel.LANDLOCK], ids=lambda which: which.value)
async def test_an_app_reads_the_hosts_certificates_but_not_its_keys(which: SandboxLevel, home: Path) -> None:
    sandbox = await rung(which, home)
    code = """
import ssl
try:
    keys = os.listdir("/etc/ssl/private")
except OSError:
    keys = None
tell(keys=keys, has_authorities=bool(ssl.create_default_context().get_ca_certs()))
"""
    assert await result_of(sandbox, app(sandbox, home, code)) == {"keys": None, "has_authorities": True}


PROGRAMS = {
    "java": (
        "class Random { public static void main(String[] a) {"
        " System.out.print(java.util.UUID.randomUUID().version()); }}",
        "java -Xmx128m -XX:TieredStopAtLevel=1 Random.java",
        "4",
    ),
    "node": (
        """
const os = require("os"), cluster = require("cluster");
if (cluster.isPrimary) {
  const worker = cluster.fork().on("listening", ({address}) => {
    const child = require("child_process").execSync("echo child").toString().trim();
    console.log(os.userInfo().username, os.cpus().length > 0, "lo" in os.networkInterfaces(), address, child);
    worker.kill();
  });
} else require("http").createServer().listen(process.env.PORT, "localhost");
""",
        "node main.js",
        "app true true 127.0.0.1 child",
    ),
    "git": (
        "",
        "git init -q -b main && git add file && git -c user.email=a@example.test -c user.name=a commit -qm first && "
        "git log --format=%s",
        "first",
    ),
}
SOURCE_NAMES = {"java": "Random.java", "node": "main.js", "git": "file"}


@pytest.mark.nightly_except("bubblewrap-(java|node)", "landlock-git")
@pytest.mark.parametrize("program", PROGRAMS)
@every_level
async def test_a_program_runs(which: SandboxLevel, program: str, home: Path) -> None:
    if shutil.which(program, path="/usr/bin:/bin") is None:
        pytest.skip(f"{program} is not installed")
    if program == "java" and b"jdk.compiler" not in subprocess.check_output(["java", "--list-modules"]):
        pytest.skip("this Java has no compiler")
    sandbox = await with_mounts(which, home)
    source, command, expected = PROGRAMS[program]
    code = f"""
import subprocess
open({SOURCE_NAMES[program]!r}, "w").write({source!r})
tell(output=subprocess.getoutput({command!r}))
"""
    environment = {"PORT": str(free_port(random.Random())), "HOME": str(home / "apps" / "web-1" / "work")}
    assert await result_of(sandbox, app(sandbox, home, code, environment=environment)) == {"output": expected}


SHARING = """
import ctypes
name, key = os.environ["NAME"], int(os.environ["KEY"])
def can(action):
    try:
        action()
    except OSError:
        return False
    return True
"""


@pytest.mark.nightly_except("bubblewrap", "landlock$")
@pytest.mark.parametrize(
    ("which", "own_mounts"),
    [*((which, True) for which in LADDER), (SandboxLevel.LANDLOCK, False)],
    ids=[*(which.value for which in LADDER), "landlock without mounts"],
)
async def test_an_app_has_its_own_secrets_but_no_neighbours_shared_memory(
    which: SandboxLevel, own_mounts: bool, home: Path
) -> None:
    sandbox = await with_mounts(which, home) if own_mounts else replace(await rung(which, home), own_mounts=False)
    environment = {"NAME": f"/dev/shm/test-{secrets.token_hex(8)}", "KEY": str(1 + secrets.randbelow(1 << 30))}
    creates = """
tell(posix=can(lambda: open(name, "w").close()), sysv=ctypes.CDLL(None).shmget(key, 4096, 0o1666) >= 0)
time.sleep(600)
"""
    looks = """
mine, theirs = os.environ["MINE"], os.environ["THEIRS"]
tell(posix=os.path.exists(name), sysv=ctypes.CDLL(None).shmget(key, 0, 0) >= 0, mine=open(mine + "/KEY").read(),
     theirs=can(lambda: open(theirs + "/KEY").close()), changes_mine=can(lambda: open(mine + "/new", "w").close()))
"""
    theirs, mine = (write_secrets({"KEY": name}, sandbox.owner_of(name)) for name in ("web-3", "web-1"))
    environment |= {"MINE": str(mine), "THEIRS": str(theirs)}
    neighbour = app(sandbox, home, SHARING + creates, "web-3", environment=environment, secrets_folder=theirs)
    async with hear(neighbour) as caller:
        run = await ProcessRuntime(sandbox, groups=GROUPS).start(neighbour, deadline=soon())
        try:
            assert await caller.hear() == {"posix": own_mounts, "sysv": own_mounts}
            assert not Path(environment["NAME"]).exists()
            seen = await result_of(
                sandbox, app(sandbox, home, SHARING + looks, environment=environment, secrets_folder=mine)
            )
        finally:
            await run.stop(5)
    assert seen == {"posix": False, "sysv": False, "mine": "web-1", "theirs": False, "changes_mine": False}


@pytest.mark.nightly_except("direct")
@pytest.mark.parametrize("linked", [False, True], ids=["direct", "through a link"])
async def test_the_uid_level_works_below_a_private_directory_and_keeps_it_private(linked: bool, home: Path) -> None:
    await with_mounts(SandboxLevel.UID, home)
    private = home.parent / "root"
    (private / "state").mkdir(parents=True)
    (private / "notes.txt").write_text("readable by its mode")
    private.chmod(0o700)
    state = private / "state"
    if linked:
        state = home.parent / "link"
        state.symlink_to(private / "state")
    (state / "apps").mkdir()
    sandbox = await with_mounts(SandboxLevel.UID, state)
    code = f"open('file', 'w').close(); tell(found=os.path.exists({str(private / 'notes.txt')!r}))"
    launch = app(sandbox, state, code)
    assert await result_of(sandbox, launch) == {"found": False}
    assert (launch.work / "file").exists()
    assert private.stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize("own_mounts", [True, False], ids=["mount namespace", "Landlock alone"])
@pytest.mark.parametrize("which", [SandboxLevel.UID, SandboxLevel.LANDLOCK], ids=lambda which: which.value)
async def test_files_that_every_user_may_read_are_hidden_without_bubblewrap(
    which: SandboxLevel, own_mounts: bool, home: Path
) -> None:
    sandbox = await with_mounts(which, home)
    if not own_mounts:
        if confine.landlock_abi() < confine.LANDLOCK_FILES_ABI_MIN:
            missing_in_kernel("no Landlock in this kernel")
        sandbox = replace(sandbox, own_mounts=False, landlocks_files=which is SandboxLevel.UID)
        sandbox = replace(sandbox, supervised=sandbox.scoped)  # its Landlock rules for ports must not forbid renames
    code = """
def can_read(path):
    try:
        return bool(os.listdir(path) if os.path.isdir(path) else open(path).read())
    except OSError:
        return False
os.mkdir("folder")
open("file", "w").close()
os.rename("file", "folder/file")
tell(readable=[path for path in os.environ["PATHS"].split() if can_read(path)])
"""
    with tempfile.NamedTemporaryFile(dir="/var/tmp") as beside:
        letters = [Path(beside.name), home.parent / "letter.txt"]
        for letter in letters:
            letter.write_text("private")
            letter.chmod(0o644)
        through_proc = f"/proc/{os.getpid()}/root{beside.name}"
        paths = [*map(str, letters), through_proc, "/etc/shells", "/var/lib", "/etc/passwd", "/usr"]
        launch = app(sandbox, home, code, environment={"PATHS": " ".join(paths)})
        assert await result_of(sandbox, launch) == {"readable": ["/etc/passwd", "/usr"]}


def test_localhost_is_only_ipv4_and_other_names_stay() -> None:
    of_host = b"127.0.0.1\tlocalhost\n::1 localhost ip6-localhost # v6\n# comment\n10.0.0.5 db.internal\n"
    assert hosts_file(of_host, "web-1") == b"127.0.0.1 localhost web-1\n::1 ip6-localhost\n10.0.0.5 db.internal\n"


@pytest.mark.parametrize("supervised", [False, True], ids=["filtered", "supervised"])
async def test_a_run_reaches_its_local_ports_and_no_others(supervised: bool, home: Path) -> None:
    sandbox = await rung(SandboxLevel.BUBBLEWRAP, home)
    if supervised:
        sandbox = replace(sandbox, supervised=True, own_network=False)
    with socket.create_server(("127.0.0.1", 0)) as proxy, socket.create_server(("127.0.0.1", 0)) as other:
        ports = [proxy.getsockname()[1], other.getsockname()[1]]
        code = f"tell(reached=[socket.socket().connect_ex(('127.0.0.1', port)) == 0 for port in {ports}])"
        launch = app(sandbox, home, code, local_ports=(ports[0],))
        assert await result_of(sandbox, launch) == {"reached": [True, False]}


@pytest.mark.nightly_except("bubblewrap")
@every_level
async def test_the_ports_that_an_app_listens_on_are_found(which: SandboxLevel, home: Path) -> None:
    sandbox = await rung(which, home)
    code = """
if os.fork():
    time.sleep(600)
servers = [socket.create_server(("0.0.0.0", 0))]
if os.path.exists("/proc/net/if_inet6"):
    servers.append(socket.create_server(("::1", 0), family=socket.AF_INET6))
tell(addresses=[server.getsockname()[:2] for server in servers])
time.sleep(600)
"""
    launch = app(sandbox, home, code)
    async with hear(launch) as caller:
        run = await ProcessRuntime(sandbox, groups=GROUPS).start(launch, deadline=soon())
        try:
            expected = {tuple(address) for address in (await caller.hear())["addresses"]}
            with socket.create_server(("127.0.0.1", 0)):
                assert set(listening_addresses(run.facts.shim_pid, None)) == expected
                if (owner := sandbox.owner_of("web-1")) is not None:
                    assert set(listening_addresses(NO_PROCESS, owner)) == expected
        finally:
            await run.stop(5)


async def test_a_refused_port_is_named_in_the_log(home: Path) -> None:
    sandbox = await rung(SandboxLevel.BUBBLEWRAP, home)
    if not sandbox.scoped:
        missing_in_kernel("this kernel's Landlock cannot limit ports")
    sandbox = replace(sandbox, supervised=True, own_network=False)
    code = """
socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
socket.socket(type=socket.SOCK_DGRAM).bind(("127.0.0.1", int(os.environ["PORT"]) + 1))
for _ in range(2):
    try:
        socket.socket().bind(("127.0.0.1", 3000))
    except PermissionError:
        tell(refused=True)
"""
    launch = app(sandbox, home, code, environment={"PORT": str(free_port(random.Random()))})
    assert await result_of(sandbox, launch) == {"refused": True}
    assert [line for line in log_of(launch) if WRONG_PORT in line] == [f"{WRONG_PORT}3000, but must listen on $PORT"]


@pytest.mark.parametrize("supervised", [True, False])
@every_level
async def test_an_app_connects_to_its_own_unix_sockets_and_no_others(
    which: SandboxLevel, supervised: bool, home: Path
) -> None:
    sandbox = await with_mounts(which, home)
    if not sandbox.scoped:
        missing_in_kernel("this kernel's Landlock has no scopes")
    sandbox = replace(sandbox, supervised=supervised, own_network=False)
    outside, abstract = str(home / "outside.sock"), f"\0test-{secrets.token_hex(8)}"
    code = f"""
import multiprocessing
with multiprocessing.Manager() as manager:
    shared = list(manager.list([1, 2]))
own = socket.create_server("own.sock", family=socket.AF_UNIX)
os.symlink({outside!r}, "link.sock")
others = [{outside!r}, "link.sock", "../" * 8 + {outside!r}, "/proc/self/root" + {outside!r}, {abstract!r}]
others += [f"/proc/{{pid}}/root" + {outside!r} for pid in (os.getppid(), {os.getpid()})]
def reaches(path):
    return socket.socket(socket.AF_UNIX).connect_ex(path) == 0
tell(shared=shared, own=reaches("own.sock"), others=list(filter(reaches, others)))
"""
    with (
        socket.create_server(outside, family=socket.AF_UNIX),
        socket.create_server(abstract, family=socket.AF_UNIX),
    ):
        Path(outside).chmod(0o777)
        assert await result_of(sandbox, app(sandbox, home, code)) == {"shared": [1, 2], "own": True, "others": []}
