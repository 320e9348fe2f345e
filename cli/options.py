"""The options that all commands share, and the API client that is built from them."""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cli import output
from mesh.errors import EXIT_STATUS, UnreachableError, UsageError

if TYPE_CHECKING:
    from daemon.client import Client

Run = Callable[[argparse.Namespace], int]
Verbs = "argparse._SubParsersAction[Any]"

LOG_LINES_MAX = 10_000
LINUX_ONLY = "the daemon runs on Linux only"
USE_REMOTE = "start it on a Linux machine, then connect with --node URL and an API token in FREECLOUD_TOKEN"

ONE_NODE = ("up", "join", "down", "service", "upgrade", "recover", "demo")
"""The commands that act on one particular node. They take no `--mesh`, because that moves on to another node."""


def common(parser: argparse.ArgumentParser, run: Run, example: str) -> None:
    """Give a command its --json, --home, --node and --mesh, its example, and what runs it."""
    parser.add_argument("--json", action="store_true", help="print JSON (one object per line when streaming)")
    parser.add_argument("--home", metavar="DIR", help="state directory of the local daemon (env: FREECLOUD_HOME)")
    token = "the API token is read from FREECLOUD_TOKEN, FREECLOUD_TOKEN_FILE or the keyring"
    parser.add_argument("--node", metavar="URL", help=f"connect to a remote node (env: FREECLOUD_NODE); {token}")
    if not set(parser.prog.split()[1:2]) & set(ONE_NODE):
        summary = (
            "use a mesh that `auth login --mesh URL` remembers (env: FREECLOUD_MESH); --home and --node come first"
        )
        parser.add_argument("--mesh", metavar="NAME", help=summary)
    parser.epilog = f"example:\n  {example}"
    parser.set_defaults(run=run)


def verbose(parser: argparse.ArgumentParser) -> None:
    """Give a command a --verbose flag."""
    parser.add_argument("-v", "--verbose", action="store_true", help="also show internal details")


class _Formatter(argparse.HelpFormatter):
    """Wraps a summary to the terminal's width, and keeps the lines of an example as they are."""

    def _fill_text(self, text: str, width: int, indent: str) -> str:
        return text if "\n" in text else super()._fill_text(text, width, indent)

    def format_help(self) -> str:
        """Wrap the usage with a small indent if argparse, which aligns it after the command, made it too wide."""
        usage, gap, rest = super().format_help().partition("\n\n")
        if gap and max(map(len, usage.splitlines())) > self._width + 2:
            import textwrap

            words = " ".join(usage.split())
            usage = textwrap.fill(words, self._width, subsequent_indent=" " * 7, break_on_hyphens=False)
        return usage + gap + rest


def verbs(parser: argparse.ArgumentParser, example: str) -> Any:
    """The place for a command's verbs: `nodes list`, `apps scale`."""
    parser.epilog = f"example:\n  {example}"
    parser.formatter_class = _Formatter
    parser.set_defaults(run=lambda options: _list_verbs(parser))
    return parser.add_subparsers(dest="verb", metavar="COMMAND", title="commands")


def _list_verbs(parser: argparse.ArgumentParser) -> int:
    """Answer a command that lacks its verb with its help, as a usage error."""
    parser.print_help(sys.stderr)
    return EXIT_STATUS[UsageError.kind]


def verb(place: Any, name: str, summary: str, run: Run, example: str) -> argparse.ArgumentParser:
    """One verb of a command."""
    parser: argparse.ArgumentParser = place.add_parser(
        name,
        help=summary,
        description=summary,
        formatter_class=_Formatter,
        allow_abbrev=False,
    )
    common(parser, run, example)
    return parser


def about(parser: argparse.ArgumentParser, name: str, subject: str, **details: Any) -> argparse.Action:
    """An argument that names a thing of this kind (see `completion.SUBJECTS`), so that the shell can offer those."""
    action = parser.add_argument(name, **details)
    action.about = subject  # type: ignore[attr-defined]
    return action


def add_line_count(parser: argparse.ArgumentParser) -> None:
    """Add `--lines` to a command for logs, with Docker's names for it."""

    def count(text: str) -> int:
        if text != "all" and not (text.isascii() and text.removeprefix("-").isdigit()):
            raise argparse.ArgumentTypeError(f"expected a whole number or `all`, got {text!r}")
        return LOG_LINES_MAX if text == "all" else int(text)

    summary = f"number of recent lines per replica, or `all` for {LOG_LINES_MAX} (default: 100)"
    parser.add_argument("-n", "--lines", "--tail", type=count, default=100, metavar="N", help=summary)


def home_of(options: argparse.Namespace) -> Path:
    """The state directory that this command is about.

    Raises:
        UsageError: `--home ""`, as an unset variable of a script gives it: the default is another node's home.
    """
    if options.home == "":
        raise UsageError("--home is empty", hint="give the daemon's state directory, or omit the flag")
    named = options.home or os.environ.get("FREECLOUD_HOME")
    path = Path(named or Path(os.environ.get("XDG_DATA_HOME") or "~/.local/share", "freecloud"))
    try:
        return Path(os.path.abspath(path.expanduser()))  # noqa: PTH100 (links in the owner's path stay)
    except RuntimeError as error:
        why = "the user's home directory is unknown"
        raise UsageError(f"cannot expand {path}", why=why, hint="give a full path with --home") from error


def client_of(
    options: argparse.Namespace, *, tell_age: bool = True, unlock_s: float = 60.0, checks_level: bool = True
) -> Client:
    """The daemon that this command talks to. What it answers without a quorum is said to be old, on stderr.

    Args:
        options: Of the command.
        tell_age: Whether it is.
        unlock_s: How long a keyring that holds the token may take: it may ask its owner for a password first.
        checks_level: Whether to refuse a daemon that is too old for this command.
    """
    from daemon.client import Client

    on_stale = _StaleWarning() if tell_age else lambda seconds: None
    if name := mesh_of(options):
        from cli.meshes.selection import selected_client

        return selected_client(name, on_stale, unlock_s, checks_level=checks_level)
    node, token = node_of(options), None
    socket_path = Path() if node else home_of(options) / "run" / "daemon.sock"  # a remote client needs no home
    if node:
        from cli.credentials import token_for

        token = token_for(node, unlock_s)
    elif not is_linux() and not socket_path.exists():  # SSH can forward the socket of a Linux machine
        raise UnreachableError("no node to connect to", why=LINUX_ONLY, hint=USE_REMOTE, code="daemon.absent")
    if getattr(options, "mesh", None):
        from cli.meshes.selection import Overridden

        return Overridden(
            options.mesh, overriding(options), socket_path, node, token, on_stale, checks_level=checks_level
        )
    return Client(socket_path, node=node, token=token, on_stale=on_stale, checks_level=checks_level)


def node_of(options: argparse.Namespace) -> str | None:
    """Return the URL of the remote node, or None for the daemon on this machine."""
    if options.node == "":
        raise UsageError("--node is empty", hint="give a node's URL, or omit the flag to use the local daemon")
    if name := mesh_of(options):
        from cli.meshes import store

        return store.load(name).url
    return options.node or os.environ.get("FREECLOUD_NODE") or None


def mesh_of(options: argparse.Namespace) -> str | None:
    """Return the name of the remembered mesh that the user has selected, unless another target takes precedence."""
    if not hasattr(options, "mesh"):
        return None
    if options.mesh == "":
        raise UsageError("--mesh is empty", hint="give a name from `freecloud auth meshes`, or omit the flag")
    return None if overriding(options) else options.mesh or os.environ.get("FREECLOUD_MESH") or None


def overriding(options: argparse.Namespace) -> str:
    """Return the flag or variable that takes precedence over a remembered mesh, or ""."""
    flags = [f"--{name}" for name in ("node", "home") if getattr(options, name, None) is not None]
    return next(iter(flags + [name for name in ("FREECLOUD_NODE", "FREECLOUD_HOME") if os.environ.get(name)]), "")


def is_linux() -> bool:
    """Return whether this system can run the daemon, whose event loop needs epoll."""
    import select

    return sys.platform == "linux" and hasattr(select, "epoll")


def require_linux(command: str) -> None:
    """Refuse a command that needs a daemon on this machine, unless this is Linux."""
    if not is_linux():
        raise UsageError(f"cannot run `{command}` on this system", why=LINUX_ONLY, hint=USE_REMOTE)


class _StaleWarning:
    """Warns, once per command, that the node has no quorum and its response is stale."""

    def __init__(self) -> None:
        self._said = False

    def __call__(self, seconds: float) -> None:
        if not self._said:
            self._said = True
            output.warn(f"no quorum: this information is {output.age(seconds)} old")


def size_bytes(text: str) -> int:
    """Parse a size such as "512MB", "10Gi" or "4096".

    Raises:
        UsageError: The text is not a size.
    """
    from mesh.sizes import parse_size

    try:
        return parse_size(text)
    except ValueError as error:
        raise UsageError(f"invalid size {text!r}", why=str(error)) from error


def duration_ms(text: str) -> int:
    """Milliseconds of "90s", "10m", "1h", "7d".

    Raises:
        UsageError: Not such a text.
    """
    units = {"s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
    number, unit = text[:-1], text[-1:]
    if unit not in units or not (number.isascii() and number.isdigit() and len(number) < 10) or int(number) == 0:
        raise UsageError(f"invalid duration {text!r}", hint="use a number and a unit, such as 90s, 10m, 1h or 7d")
    return int(number) * units[unit]


def add_exposure_flags(group: Any) -> None:
    """Add the node settings that decide who reaches which apps."""
    group.add_argument(
        "--expose",
        metavar="WHICH",
        help="apps for outside visitors: public (default: public apps, and others at their public domains) or all",
    )
    group.add_argument(
        "--inside",
        metavar="ADDRESS[,...]",
        help="addresses or ranges whose visitors get every app: also `private` (the default), `router` or `none`; "
        "`not:ADDRESS` makes an exception, as a TCP tunnel needs",
    )
