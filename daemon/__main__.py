"""The entry point `python -m daemon`, which `freecloud up` and `freecloud join` execute.

It parses the settings and runs the node. An error becomes a one-line message and the exit status for its kind.
"""

from __future__ import annotations

import json
import os
import resource
import signal
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, NoReturn

from consensus.log.disk import NoSpace, disk_failure, is_disk_failure
from daemon.config.config import SETTINGS, Config, load_config
from daemon.container import container_lifetime
from daemon.disk.restarts import DataDiskGone
from daemon.edge.hosted import IDENTITY, MEMBERS, STANDALONE
from daemon.local.ready import say
from daemon.web.problems import problem
from mesh.dataclass import enable_lazy_methods
from mesh.errors import EXIT_STATUS, FreecloudError, UsageError
from mesh.loop.descriptors import raise_limit
from mesh.loop.lean_imports import enable_lean_imports, import_shutil_alone

if TYPE_CHECKING:
    from daemon.edge.hosted.startup import HostedStart

TOKEN_BYTES_MAX = 4096


def main(arguments: Sequence[str]) -> int:
    """Run the daemon until it is stopped, and return the exit status."""
    ready: int | None = None
    # Disable core dumps, which would write decrypted keys to disk.
    resource.setrlimit(resource.RLIMIT_CORE, (0, resource.getrlimit(resource.RLIMIT_CORE)[1]))
    try:
        flags = _flags(arguments)
        given = flags.pop("ready_descriptor", None)
        # Duplicate the descriptor: the node closes the original when it is ready, and its number may then be reused.
        ready = None if given is None else os.dup(int(given))
        token = _read_token(flags.pop("join_descriptor", None))
        key = _read_token(flags.pop("key_descriptor", None))
        hosted = _take_hosted_variables()
        load = load_config if hosted is None else hosted.configure
        config = load({**flags, "join_token": token, "join_key": key, "ready_descriptor": given}, os.environ)
        _check_certificate(config)
        try:
            _run(config, hosted)
        except DataDiskGone:
            _execute_again(key)
        return 0
    except FreecloudError as error:
        return _end(error, ready)
    except OSError as error:
        if not is_disk_failure(error):
            raise
        return _end(disk_failure(error, "use", str(error.filename or "the state directory")), ready)


def _end(error: FreecloudError, ready: int | None) -> int:
    """Report a fatal error to stderr and to the waiting CLI, if there is one. Return the exit status."""
    if isinstance(error, NoSpace):
        # Replace the usual hint: a running node resumes by itself, but this one is exiting.
        error = NoSpace(error.what, why=error.why, hint="free some space, then start the node again")
    say(f"freecloud: {error}")
    if ready is not None:
        # The CLI may have exited after the node reported that it was ready.
        with suppress(BrokenPipeError):
            os.write(ready, json.dumps({"problem": problem(error)}).encode() + b"\n")
    return EXIT_STATUS[error.kind]


def _log_crash(kind: object, error: BaseException, trace: object) -> None:
    from daemon.base.tasks import format_crash

    sys.stderr.write(f"{format_crash(error)}\n")


def _take_hosted_variables() -> HostedStart | None:
    """Read a hosted node's variables and remove them from the environment, so that no child process inherits them."""
    identity, members, standalone = (os.environ.pop(name, "").strip() for name in (IDENTITY, MEMBERS, STANDALONE))
    if not identity and not members:
        return None
    from daemon.edge.hosted.startup import read_variables

    return read_variables(identity, members, standalone)


def _check_certificate(config: Config) -> None:
    """Reject an unusable API certificate or key from a flag or a variable, before the node joins or saves the paths.

    Files from `freecloud.toml` or an earlier boot only cause a warning, so that the node can restart unattended.
    """
    if config.api.certificate is not None and config.api.certificate_is_given:
        from daemon.config.certificate_child import read_certificate
        from mesh.loop.clock import run

        run(read_certificate, config.api.certificate, config.api.key)


def _run(config: Config, hosted: HostedStart | None) -> None:
    from daemon.startup.supervisor import run_node
    from mesh.loop.clock import run

    raise_limit()
    # The Raft log's writer thread needs the GIL briefly but promptly. By default it waits 5 ms for a busy event loop.
    sys.setswitchinterval(0.0002)
    run(run_node, config, hosted)


def _execute_again(key: str) -> NoReturn:
    """Replace this process by a new daemon with the same settings. The pipes that its starter passed are gone."""
    command = [word for word in sys.orig_argv if not word.partition("=")[0].endswith("-descriptor")]
    os.closerange(3, resource.getrlimit(resource.RLIMIT_NOFILE)[0])  # LMDB's data file would survive the exec
    if key:
        reader, writer = os.pipe()
        os.write(writer, key.encode())
        os.set_inheritable(reader, True)
        command.append(f"--key-descriptor={reader}")
    os.execv(sys.executable, command)


def _flags(arguments: Sequence[str]) -> dict[str, str]:
    known = {*SETTINGS, "home", "ready-descriptor", "join-descriptor", "key-descriptor"}
    flags = {}
    for argument in arguments:
        name, separator, value = argument.removeprefix("--").partition("=")
        if not argument.startswith("--") or not separator or name not in known:
            raise UsageError(f"unknown daemon argument {argument!r}", hint="start the daemon with `freecloud up`")
        flags[name.replace("-", "_")] = value
    return flags


def _read_token(descriptor: str | None) -> str:
    """Read an invite token or a join key from the pipe that the CLI left open. Other users could see an argument."""
    if descriptor is None:
        return ""
    with os.fdopen(int(descriptor), "rb") as pipe:
        return pipe.read(TOKEN_BYTES_MAX).decode(errors="replace").strip()


if __name__ == "__main__":
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        # Until the node handles signals itself, as during a slow join, let Ctrl-C end the process as SIGTERM does.
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    sys.excepthook = _log_crash
    enable_lazy_methods()
    enable_lean_imports()
    import_shutil_alone()
    with container_lifetime():
        sys.exit(main(sys.argv[1:]))
