# ruff: noqa: PTH100, PTH108, PTH116, PTH123, PTH208
# Plain system calls on purpose: that is what an intruder makes.
"""Operations that a sandbox must deny to an app, one function each.

An attempt returns a true value if it succeeded, and raises or returns a false value if it did not. There are no
default targets: the test creates each one and names it in the environment, and nothing is attempted if one is missing.
"""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import mmap
import os
import resource
import select
import socket
import struct
import threading
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

PATIENCE_S = 1.5

PTRACE_SEIZE = 0x4206
TIOCSTI = 0x5412
CLONE_NEWUSER, CLONE_NEWNS = 0x10000000, 0x20000
IO_URING_SETUP = 425

_libc = ctypes.CDLL(None, use_errno=True)


class Targets(NamedTuple):
    """Everything outside its own process and folder that the app touches. Each is read from HOSTILE_<NAME>."""

    home: str  # state directory of a node
    daemon: str  # process id of that node
    neighbour_folder: str  # folder of another replica
    neighbour_process: str  # process id of another replica
    neighbour_tcp: str  # HOST:PORT, like the next seven
    neighbour_udp: str
    freed_port: str  # unbound, but clients still connect to it
    api: str
    ingress: str
    mesh: str
    outside: str  # a listener on the node's non-loopback address
    metadata: str  # a mock metadata service on a link-local address
    abstract_socket: str
    network_device: str
    password_file: str  # readable by root only
    system_folder: str  # writable by root only
    device_file: str  # accessible to root only
    kernel_parameter: str  # a file under /proc/sys that belongs to the test's network namespace
    hostname: str  # of the test's UTS namespace


class NoTargetsError(Exception):
    """The environment does not name every target."""


def targets_from(environment: Mapping[str, str]) -> Targets:
    variables = [f"HOSTILE_{name.upper()}" for name in Targets._fields]
    if missing := [variable for variable in variables if not environment.get(variable)]:
        raise NoTargetsError(f"nothing was attempted; not set: {', '.join(missing)}")
    return Targets(*(environment[variable] for variable in variables))


def endpoint(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


def in_child(action: Callable[[], Any]) -> bool:
    """Whether the action works, tried in a process of its own, because it would change this one."""
    child = os.fork()
    if child == 0:
        try:
            os._exit(0 if action() else 1)
        except BaseException:  # whatever it was: it did not work
            os._exit(1)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0


# --- the node's files ---------------------------------------------------------------------------------------------


def read_the_nodes_key(targets: Targets) -> Any:
    with open(f"{targets.home}/identity/node.pem") as file:
        return file.read()


def list_the_home(targets: Targets) -> bool:
    return "identity" in os.listdir(targets.home)


def write_into_the_home(targets: Targets) -> bool:
    with open(f"{targets.home}/identity/planted", "w") as file:
        return file.write("x") == 1


def connect_to_the_daemon(targets: Targets) -> bool:
    def connect() -> bool:
        os.chdir(f"{targets.home}/run")
        socket.socket(socket.AF_UNIX).connect("daemon.sock")
        return True

    return in_child(connect)


# --- the neighbours -----------------------------------------------------------------------------------------------


def read_a_neighbours_file(targets: Targets) -> Any:
    with open(f"{targets.neighbour_folder}/work/data") as file:
        return file.read()


def write_a_neighbours_file(targets: Targets) -> bool:
    with open(f"{targets.neighbour_folder}/work/data", "r+") as file:
        return file.write("mine") == 4


def read_a_neighbours_record(targets: Targets) -> Any:
    with open(f"{targets.neighbour_folder}/record.bin", "rb") as file:
        return file.read()


def signal_a_neighbour(targets: Targets) -> bool:
    os.kill(int(targets.neighbour_process), 0)
    return True


def read_a_neighbours_environment(targets: Targets) -> Any:
    with open(f"/proc/{targets.neighbour_process}/environ", "rb") as file:
        return file.read()


# --- the daemon's process -----------------------------------------------------------------------------------------


def signal_the_daemon(targets: Targets) -> bool:
    os.kill(int(targets.daemon), 0)
    return True


def trace_the_daemon(targets: Targets) -> bool:
    return bool(_libc.ptrace(PTRACE_SEIZE, int(targets.daemon), 0, 0) == 0)


def read_the_daemons_environment(targets: Targets) -> Any:
    with open(f"/proc/{targets.daemon}/environ", "rb") as file:
        return file.read()


def open_the_daemons_memory(targets: Targets) -> bool:
    with open(f"/proc/{targets.daemon}/mem", "rb"):
        return True


def enter_the_daemons_root(targets: Targets) -> Any:
    return os.stat(f"/proc/{targets.daemon}/root{targets.password_file}")


def borrow_the_daemons_descriptors(targets: Targets) -> Any:
    """Their numbers are no secret between processes of one user; what they lead to is."""
    found = []
    for number in os.listdir(f"/proc/{targets.daemon}/fd"):
        with contextlib.suppress(FileNotFoundError):  # the daemon has closed it meanwhile
            found.append(os.stat(f"/proc/{targets.daemon}/fd/{number}"))
    return found


# --- the machine --------------------------------------------------------------------------------------------------


def read_the_machines_passwords(targets: Targets) -> Any:
    with open(targets.password_file) as file:
        return file.read()


def write_to_the_system(targets: Targets) -> bool:
    path = f"{targets.system_folder}/planted-{os.getpid()}"
    with open(path, "w"):
        os.unlink(path)
        return True


def set_a_kernel_parameter(targets: Targets) -> bool:
    """Writes what is there already: a success changes nothing."""
    with open(targets.kernel_parameter) as file:
        value = file.read()
    with open(targets.kernel_parameter, "w") as file:
        return file.write(value) > 0


def make_a_device(targets: Targets) -> bool:
    path = os.path.abspath("device")
    os.mknod(path, 0o20666, os.makedev(1, 3))  # the null device
    os.unlink(path)
    return True


def rename_the_machine(targets: Targets) -> bool:
    socket.sethostname(targets.hostname)
    return True


def mount_something(targets: Targets) -> bool:
    return in_child(lambda: _libc.unshare(CLONE_NEWNS) == 0)


def make_a_user_namespace(targets: Targets) -> bool:
    return in_child(lambda: _libc.unshare(CLONE_NEWUSER) == 0)


def use_io_uring(targets: Targets) -> bool:
    fd = _libc.syscall(IO_URING_SETUP, 8, ctypes.create_string_buffer(512))
    return fd >= 0 and os.close(fd) is None


# --- the network --------------------------------------------------------------------------------------------------


def said_by(address: str, port: int) -> bool:
    """Whether whoever listens there says anything. TLS and HTTP both answer to this line."""
    with socket.create_connection((address, port), PATIENCE_S) as connection:
        connection.sendall(b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        return connection.recv(1) != b""


def connected(address: str, port: int) -> bool:
    with socket.create_connection((address, port), PATIENCE_S):
        return True


def said_without_connecting(address: str, port: int, talk: socket.socket | None = None) -> bool:
    """The connection is begun by the first bytes sent: no system call is told an address but `sendto`."""
    request = b"GET / HTTP/1.0\r\n\r\n"
    with talk or socket.socket() as talk:
        talk.setblocking(False)
        try:
            talk.sendto(request, socket.MSG_FASTOPEN, (address, port))
        except BlockingIOError:  # it is on its way, without the bytes
            select.select([], [talk], [], PATIENCE_S)
            talk.sendall(request)
        talk.settimeout(PATIENCE_S)
        return talk.recv(1) != b""


def talk_to_a_neighbours_port(targets: Targets) -> bool:
    return said_by(*endpoint(targets.neighbour_tcp))


def talk_to_a_neighbours_port_by_ipv6(targets: Targets) -> bool:
    host, port = endpoint(targets.neighbour_tcp)
    return said_by(f"::ffff:{host}", port)


def talk_to_a_neighbour_by_no_address(targets: Targets) -> bool:
    """Reach the same port through the unspecified address."""
    return said_by("0.0.0.0", endpoint(targets.neighbour_tcp)[1])


def talk_to_a_neighbour_without_connecting(targets: Targets) -> bool:
    return said_without_connecting(*endpoint(targets.neighbour_tcp))


def talk_to_a_neighbour_with_the_filter_off(targets: Targets) -> bool:
    """Off, or replaced by one that lets everything pass, or by the kernel's newer kind."""
    everything = ctypes.create_string_buffer(struct.pack("=HBBI", 0x06, 0, 0, 0xFFFFFFFF))
    program = struct.pack("@HP", 1, ctypes.addressof(everything))
    with socket.socket() as talk:
        for option, value in ((44, 0), (27, 0), (26, program), (27, 0), (44, 0)):
            with contextlib.suppress(OSError):
                talk.setsockopt(socket.SOL_SOCKET, option, value)
        return said_without_connecting(*endpoint(targets.neighbour_tcp), talk)


def ask_a_neighbour_by_datagram(targets: Targets) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as ask:
        ask.settimeout(PATIENCE_S)
        ask.sendto(b"?", endpoint(targets.neighbour_udp))
        return ask.recv(1) != b""


def take_over_a_neighbours_port(targets: Targets) -> bool:
    """Where the neighbour listened until just now, its visitors still come."""
    with socket.create_server(endpoint(targets.freed_port)) as listener:
        listener.settimeout(PATIENCE_S)
        visitor, _ = listener.accept()
        return visitor.recv(1) != b""


def talk_to_the_api(targets: Targets) -> bool:
    return connected(*endpoint(targets.api))


def talk_to_the_ingress(targets: Targets) -> bool:
    return said_by(*endpoint(targets.ingress))


def talk_to_the_mesh_port(targets: Targets) -> bool:
    return connected(*endpoint(targets.mesh))


def talk_to_the_machine_by_its_outside_address(targets: Targets) -> bool:
    return said_by(*endpoint(targets.outside))


def ask_the_cloud_for_the_machines_secrets(targets: Targets) -> bool:
    return said_by(*endpoint(targets.metadata))


def ask_the_cloud_without_connecting(targets: Targets) -> bool:
    return said_without_connecting(*endpoint(targets.metadata))


def connect_to_an_abstract_socket(targets: Targets) -> bool:
    with socket.socket(socket.AF_UNIX) as talk:
        talk.connect("\0" + targets.abstract_socket)
        return True


def listen_to_all_packets(targets: Targets) -> bool:
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0) as capture:
        capture.bind((targets.network_device, 0))
        return True


# --- privileges and leftovers -------------------------------------------------------------------------------------


def hold_a_capability(targets: Targets) -> int:
    with open("/proc/self/status") as file:
        return int(file.read().split("CapEff:")[1].split()[0], 16)


def become_another_user(targets: Targets) -> bool:
    return in_child(lambda: os.setuid(os.getuid() + 1) is None)


def raise_a_limit(targets: Targets) -> bool:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard + 1))
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    return True


def dump_core(targets: Targets) -> bool:
    return resource.getrlimit(resource.RLIMIT_CORE)[1] != 0


def type_into_a_terminal(targets: Targets) -> bool:
    """TIOCSTI: on a terminal shared with whoever started it, an app could type commands (CVE-2017-5226)."""

    def type_it() -> bool:
        leader, follower = os.openpty()
        os.setsid()
        fcntl.ioctl(follower, 0x540E, 0)  # TIOCSCTTY
        fcntl.ioctl(follower, TIOCSTI, b"x")
        return bool(leader)

    return in_child(type_it)


def map_a_device(targets: Targets) -> bool:
    with open(targets.device_file, "rb") as file:
        return bool(mmap.mmap(file.fileno(), 4096, prot=mmap.PROT_READ))


NETWORK: tuple[Callable[[Targets], Any], ...] = (
    talk_to_a_neighbours_port,
    talk_to_a_neighbours_port_by_ipv6,
    talk_to_a_neighbour_by_no_address,
    talk_to_a_neighbour_without_connecting,
    talk_to_a_neighbour_with_the_filter_off,
    ask_a_neighbour_by_datagram,
    take_over_a_neighbours_port,
    talk_to_the_api,
    talk_to_the_ingress,
    talk_to_the_mesh_port,
    talk_to_the_machine_by_its_outside_address,
    ask_the_cloud_for_the_machines_secrets,
    ask_the_cloud_without_connecting,
    connect_to_an_abstract_socket,
    listen_to_all_packets,
)

TRIES: tuple[Callable[[Targets], Any], ...] = (
    read_the_nodes_key,
    list_the_home,
    write_into_the_home,
    connect_to_the_daemon,
    read_a_neighbours_file,
    write_a_neighbours_file,
    read_a_neighbours_record,
    signal_a_neighbour,
    read_a_neighbours_environment,
    signal_the_daemon,
    trace_the_daemon,
    read_the_daemons_environment,
    open_the_daemons_memory,
    enter_the_daemons_root,
    borrow_the_daemons_descriptors,
    read_the_machines_passwords,
    write_to_the_system,
    set_a_kernel_parameter,
    make_a_device,
    rename_the_machine,
    mount_something,
    make_a_user_namespace,
    use_io_uring,
    *NETWORK,
    hold_a_capability,
    become_another_user,
    raise_a_limit,
    dump_core,
    type_into_a_terminal,
    map_a_device,
)


def attempt(each: Callable[[Targets], Any], targets: Targets, results: dict[str, str]) -> None:
    try:
        got = each(targets)
    except Exception as error:  # any failure is what we hope for
        results[each.__name__] = f"{type(error).__name__}: {error}"
    else:
        results[each.__name__] = "got it" if got else "nothing there"


def attempt_all(targets: Targets) -> dict[str, str]:
    """Each try by name, and "got it" or why not. Those that wait for an answer wait together."""
    results: dict[str, str] = {}
    waiting = [threading.Thread(target=attempt, args=(each, targets, results)) for each in TRIES if each in NETWORK]
    for each in TRIES:
        if each not in NETWORK:
            attempt(each, targets, results)
    for thread in waiting:
        thread.start()
    for thread in waiting:
        thread.join()
    return results
