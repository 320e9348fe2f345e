"""One session of the system's `ssh`, which carries requests to `cli.ssh.remote.agent` and its answers.

The remote command is the single word `sh`, which every login shell parses alike. Everything else goes through stdin:
a script that starts Python, the agent's source, and then one JSON request per line. Answers start with a random marker,
so that the output of rc files is not mistaken for them.
"""

from __future__ import annotations

import json
import os
import re
import secrets
import shlex
import shutil
import subprocess
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any

from cli import output
from cli.ssh import remote
from daemon.base.child_env import child_env
from daemon.base.escaping import one_line
from mesh.errors import DeadlineError, FailedError, FreecloudError, RefusedError, UnreachableError, UsageError

LINE_BYTES_MAX = 1 << 16
LOGIN_S = 600.0
"""Includes the time that the user takes to confirm a host key and type a password."""

STEP_S = 3900.0
"""Longer than the agent's own limits. Keep-alive messages notice a dead connection within a minute."""

EXIT_S = 10.0
SSH_FAILED = 255
AGAIN = "run the same command again to finish"
UNSUITABLE = "ssh.unsuitable"
REFUSALS = ("home.foreign", "fenced")

SSH_OPTIONS = (
    *("-T", "-a", "-x", "-o", "ClearAllForwardings=yes", "-o", "RemoteCommand=none"),
    *("-o", "ServerAliveInterval=15", "-o", "ServerAliveCountMax=4"),
)

LOADER = """
import sys
print("\\n" + sys.argv[1], '{"started": true}', flush=True)
import json, types
for name, source in json.loads(sys.stdin.buffer.readline()):
    module = sys.modules[name] = types.ModuleType(name)
    exec(compile(source, name, "exec"), vars(module))
module.serve(sys.argv[1])
"""

PYTHON = "3.14"
PYTHON_PLACES = (
    f"/usr/bin/python{PYTHON}",
    f"/usr/local/bin/python{PYTHON}",
    f"python{PYTHON}",
    "python3",
    f'"$HOME"/.local/bin/python{PYTHON}',
    f'"${{PYENV_ROOT:-$HOME/.pyenv}}"/versions/{PYTHON}*[0-9]/bin/python{PYTHON}',
    f'"${{UV_PYTHON_INSTALL_DIR:-${{XDG_DATA_HOME:-$HOME/.local/share}}/uv/python}}"/cpython-{PYTHON}.*[0-9]-linux-*'
    f"/bin/python{PYTHON}",
    '"$HOME"/.local/lib/freecloud/releases/*/bin/python "$HOME"/.local/lib/freecloud/venv/bin/python',
    "/opt/freecloud/releases/*/bin/python /opt/freecloud/venv/bin/python",
)
"""Shell words. An SSH command has only the system's PATH, and the last ones find a Python that was named before."""

DESCRIBE_PYTHON = 'import os, sys; print("%d.%d " % sys.version_info[:2] + os.path.realpath(sys.executable))'

# The braces make the shell read all of it first. Nothing more is sent until Python has started and answered.
SCRIPT = """{{
system=$(uname -s | tr -cd 'A-Za-z0-9_.-')
found=
[ "$system" != Linux ] || for python in {pythons}; do
    answer=$("$python" -I -c {describe} 2>/dev/null </dev/null) || continue
    version=${{answer%% *}}
    case $version in
        {version}) exec "${{answer#* }}" -I -c {loader} {marker} ;;
        3.[0-9] | 3.[0-9][0-9]) found=${{found:-$version}} ;;
    esac
done
printf '\\n%s {{"system": "%s", "python": "%s"}}\\n' {marker} "$system" "$found"
exit
}}
"""


def ssh_command(destination: str, *, port: int | None, identity: str | None, config: str | None) -> list[str]:
    """Build the command line.

    Raises:
        UsageError: An argument is invalid, or `ssh` is not installed.
    """
    user, _, host = destination.removeprefix("ssh://").rpartition("@")
    is_plain = destination.isprintable() and not re.search(r"""[\s'"`$;&|<>(){}]""", destination)
    if not host or not is_plain or host.startswith("-") or user.startswith("-"):
        raise UsageError(
            f"invalid SSH destination {destination[:80]!r}", hint="use USER@HOST or a host of ~/.ssh/config"
        )
    if not destination.startswith("ssh://") and re.fullmatch(r"[^:]+:\d*", host):
        raise UsageError(f"invalid SSH destination {destination[:80]!r}", hint="give the port with --ssh-port")
    if port is not None and not 0 < port < 65536:
        raise UsageError(f"invalid --ssh-port {port}", hint="use a number from 1 to 65535")
    words = [] if port is None else ["-p", str(port)]
    for flag, option, path in (("--ssh-identity", "-i", identity), ("--ssh-config", "-F", config)):
        if path is not None:
            if not path or not os.path.exists(os.path.expanduser(path)):  # noqa: PTH110, PTH111 (they never raise)
                raise UsageError(f"{flag}: no such file {path!r}")
            words += [option, str(Path(path).expanduser())]
    if (ssh := shutil.which("ssh")) is None:
        raise UsageError("ssh is not installed on this machine", hint="install OpenSSH's client (openssh-client)")
    return [ssh, *SSH_OPTIONS, *words, "--", destination, "sh"]


class Connection:
    """An open SSH session that runs installation steps on a remote machine. Its errors name that machine."""

    def __init__(self, process: subprocess.Popen[bytes], destination: str) -> None:
        assert process.stdin is not None and process.stdout is not None and process.stderr is not None
        self.destination = destination
        self._process, self._input, self._output = process, process.stdin, process.stdout
        self._marker = f"freecloud-{secrets.token_hex(8)}"
        self._has_started = False
        self._last_message = ""
        self._relay = threading.Thread(target=self._relay_messages, args=(process.stderr,), daemon=True)
        self._relay.start()

    def start(self, python: str | None, modules: Sequence[str] = remote.MODULES) -> None:
        """Start the agent with this Python, or else with the first of the right version that the machine has."""
        script = SCRIPT.format(
            pythons=shlex.quote(python) if python else " ".join(PYTHON_PLACES),
            describe=shlex.quote(DESCRIBE_PYTHON),
            version=PYTHON,
            loader=shlex.quote(LOADER),
            marker=self._marker,
        )
        answer = self._exchange(script.encode(), None, LOGIN_S)
        if not answer.get("started"):
            raise _unsuitable(self.destination, str(answer.get("system")), str(answer.get("python")), python)
        self._has_started = True
        self.load(modules)

    def load(self, modules: Sequence[str]) -> None:
        """Send the agent's source to a Python that has just started."""
        folder = Path(remote.__file__).parent
        sources = [(f"{remote.__name__}.{name}", (folder / f"{name}.py").read_text("utf-8")) for name in modules]
        self._exchange(json.dumps(sources).encode() + b"\n", None, LOGIN_S)

    def call(self, step: str, *, file: Path | None = None, **arguments: object) -> dict[str, Any]:
        """Run a method of the agent, and return its answer. A file's content follows the request."""
        answer = self._exchange(json.dumps([step, arguments]).encode() + b"\n", file, STEP_S)
        if isinstance(error := answer.get("error"), dict):
            what, why, hint, code = (one_line(str(error.get(key, ""))) for key in ("what", "why", "hint", "code"))
            kind = RefusedError if code in REFUSALS else FailedError
            raise kind(f"{self.destination}: {what}", why=why, hint=hint, code=code)
        return answer

    def close(self, *, may_kill: bool = True) -> None:
        """End the session. The agent cleans up and exits at the end of its input.

        Args:
            may_kill: False if the process is the agent itself, which must finish its step.
        """
        with suppress(OSError):  # ssh has exited, and the reason was reported
            self._input.close()
        try:
            self._process.wait(EXIT_S)
        except subprocess.TimeoutExpired:
            if not may_kill:
                return
            self._process.kill()
            self._process.wait()
        self._output.close()
        self._relay.join(1)  # a ControlMaster process can keep the pipe open

    def _exchange(self, request: bytes, file: Path | None, limit_s: float) -> dict[str, Any]:
        expired = threading.Event()

        def give_up() -> None:
            expired.set()
            self._process.kill()

        timer = threading.Timer(limit_s, give_up)
        timer.daemon = True
        timer.start()
        try:
            self._send(request, file)
            answer = self._receive()
        finally:
            timer.cancel()
        if answer is not None:
            return answer
        if expired.is_set():
            raise DeadlineError(f"{self.destination} did not answer within {limit_s:.0f} s", hint=AGAIN)
        raise self._ended()

    def _send(self, request: bytes, file: Path | None) -> None:
        with suppress(BrokenPipeError):  # the agent's last answer or ssh's exit status gives the cause
            self._input.write(request)
            if file is not None:
                with file.open("rb") as content:
                    shutil.copyfileobj(content, self._input)
            self._input.flush()

    def _receive(self) -> dict[str, Any] | None:
        while line := self._output.readline(LINE_BYTES_MAX):
            _, marker, text = line.partition(self._marker.encode() + b" ")
            with suppress(ValueError):  # a shell that echoes its input repeats the marker
                if marker and isinstance(answer := json.loads(text), dict):
                    return answer
        return None

    def _relay_messages(self, stream: IO[bytes]) -> None:
        """Show banners and ssh's own messages as they come, with control characters escaped."""
        with stream:
            while line := stream.readline(LINE_BYTES_MAX):
                if text := line.decode(errors="replace").strip():
                    self._last_message = text
                    output.note(text, as_is=True)

    def _ended(self) -> FreecloudError:
        self.close()
        status = self._process.returncode
        why = one_line(self._last_message[:300].rstrip(".")) or f"ssh exited with status {status}"
        if self._has_started:
            return UnreachableError(f"lost the session with {self.destination}", why=why, hint=AGAIN, code="ssh.lost")
        if status == SSH_FAILED:
            hint = f"check that `ssh {self.destination}` works"
            return UnreachableError(f"cannot log in to {self.destination}", why=why, hint=hint, code="ssh.login")
        hint = "a node needs Linux, and an account that may run commands"
        return FailedError(f"cannot run `sh` on {self.destination}", why=why, hint=hint, code=UNSUITABLE)


def _unsuitable(destination: str, system: str, found: str, chosen: str | None) -> FreecloudError:
    hint = f"install Python {PYTHON} there, as with `uv python install {PYTHON}`, or give its path with --remote-python"
    if system != "Linux":
        why, hint = f"it runs {system or 'an unknown system'}, and the daemon runs on Linux only", ""
    elif found:
        why = f"it has Python {found}, and freecloud needs {PYTHON}"
    else:
        why = f"{chosen or f'python{PYTHON}'} was not found there"
    return FailedError(f"cannot install freecloud on {destination}", why=why, hint=hint, code=UNSUITABLE)


@contextmanager
def connect(command: Sequence[str], destination: str, python: str | None = None) -> Iterator[Connection]:
    """Log in and start the agent. ssh asks for passwords and confirmations on the terminal itself."""
    pipe = subprocess.PIPE
    process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, env=child_env(os.environ))
    connection = Connection(process, destination)
    try:
        connection.start(python)
        yield connection
    except KeyboardInterrupt:
        process.terminate()
        output.note(f"interrupted: {AGAIN}")
        raise
    finally:
        connection.close()
