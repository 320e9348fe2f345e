"""`freecloud`: find the command, load only what it needs, run it, turn an error into one line and an exit status.

0 done   1 failed   2 wrong usage   3 not found   4 refused   5 no quorum or unreachable
"""

from __future__ import annotations

import argparse
import importlib
import io
import os
import sys
from collections.abc import Iterator, Sequence
from typing import TextIO

from cli.parsing import ELSEWHERE, Parser, near, walk
from mesh.errors import FailedError, FreecloudError, UsageError

COMMANDS: dict[str, tuple[str, str]] = {
    "up": ("cli.commands.up", "start this node, creating a new mesh on first use"),
    "down": ("cli.commands.down", "move this node's apps to other nodes and stop it"),
    "service": ("cli.service.commands", "run this node as a systemd service"),
    "upgrade": ("cli.upgrade.commands", "upgrade the nodes in turn, and undo that if it fails"),
    "invite": ("cli.commands.invite", "create a token that lets machines join the mesh"),
    "join": ("cli.commands.up", "join a mesh with an invite token and start this node"),
    "nodes": ("cli.commands.nodes", "manage the nodes of the mesh"),
    "init": ("cli.commands.init", "write an app.yaml for the app in this folder"),
    "deploy": ("cli.commands.deploy", "deploy the app in this folder, or in a Git repository"),
    "catalog": ("cli.catalog.commands", "install and update ready-made programs"),
    "apps": ("cli.commands.apps", "manage deployed apps"),
    "git": ("cli.commands.git", "manage followed branches, and logins for private repositories"),
    "projects": ("cli.compose.commands", "manage the projects from compose files and from the catalog"),
    "volumes": ("cli.volumes.commands", "manage the volumes of apps and their snapshots"),
    "shares": ("cli.commands.shares", "let apps mount folders of this machine"),
    "images": ("cli.commands.images", "list and prune the container images of apps"),
    "domains": ("cli.commands.domains", "manage the domains of apps and their certificates"),
    "dns": ("cli.commands.dns", "let the mesh keep the DNS records of its names"),
    "proxy": ("cli.commands.proxy", "open a port on this machine that leads to an app"),
    "storage": ("cli.storage.commands", "manage files and buckets"),
    "db": ("cli.db.commands", "query and manage the SQL database"),
    "backup": ("cli.backup.commands", "back up the whole mesh, and restore it"),
    "secrets": ("cli.commands.secrets", "manage secrets for apps"),
    "registry": ("cli.commands.registry", "manage logins for image registries"),
    "status": ("cli.commands.status", "show the status of this node and the mesh"),
    "health": ("cli.commands.health", "check that this node is live or ready, for scripts"),
    "alerts": ("cli.commands.alerts", "list open and recent alerts"),
    "top": ("cli.commands.top", "show the CPU, memory and traffic of nodes and apps"),
    "disk": ("cli.commands.disk", "show what fills the nodes' disks, free space, or add a data disk"),
    "telemetry": ("cli.commands.telemetry", "send metrics, logs, traces and alerts to other systems"),
    "events": ("cli.commands.events", "show recent events, or follow new ones"),
    "audit": ("cli.commands.audit", "show who changed what, and who signed in"),
    "jobs": ("cli.commands.jobs", "list background jobs and their progress"),
    "dashboard": ("cli.commands.dashboard", "open the web dashboard in your browser"),
    "users": ("cli.commands.users", "manage the accounts that sign in to the mesh"),
    "auth": ("cli.commands.auth", "log in to a mesh or a provider, and manage API tokens"),
    "vault": ("cli.providers.vault", "manage the encrypted credentials for hosting providers"),
    "doctor": ("cli.commands.doctor", "check this node for problems and suggest fixes"),
    "recover": ("cli.commands.recover", "restore quorum after most voters are permanently lost"),
    "demo": ("cli.demo.commands", "run a five-node failover demo on this machine"),
    "version": ("cli.commands.version", "show the version"),
    "completion": ("cli.completion", "generate a shell completion script"),
}

GETTING_STARTED = """\
getting started:
  On the first machine, start a node and invite two more:
    freecloud up --detach --listen ADDRESS:6700
    freecloud invite --uses 2
  On each of the other two, with its own address:
    freecloud join TOKEN --detach --listen ADDRESS:6700
"""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command; the console script's entry point."""
    _open_streams()
    try:
        return _guarded(list(sys.argv[1:] if arguments is None else arguments))
    except KeyboardInterrupt:
        return 130
    except BrokenPipeError:
        # The reader (head, less) has what it wanted; Python's own flush at exit must not complain about that.
        _silence(sys.stdout, sys.stderr)
        return 0


def _guarded(arguments: list[str]) -> int:
    """Run one command, and say in one line what went wrong."""
    from cli import output

    try:
        status = run(arguments)
        output.finish()
        return status
    except SystemExit:  # argparse, after --help
        sys.stdout.flush()
        raise
    except FreecloudError as error:
        return output.fail(error)
    except BrokenPipeError:
        raise
    except OSError as error:
        # Of this machine: a file that may not be read, a full disk, no descriptor left.
        _silence(sys.stdout)
        what = f"cannot access {error.filename}" if error.filename is not None else "operating system error"
        return output.fail(FailedError(what, why=error.strerror or str(error)))


def _silence(*streams: TextIO) -> None:
    """What these still hold goes nowhere, so that Python's own flush at exit says nothing."""
    for stream in streams:
        os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())


def _open_streams() -> None:
    """Make the three streams usable, whatever was handed over: closed ones, or an encoding without our characters."""
    from cli import output

    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, mode, encoding="utf-8"))  # noqa: SIM115, PTH123 (the process's own)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors="freecloud", newline="\n")  # Windows would turn each LF of the data into CRLF
    output.guard_terminals()


def run(arguments: list[str]) -> int:
    """Dispatch; raises FreecloudError for whatever goes wrong."""
    if arguments[:1] == ["help"] and len(arguments) > 1:
        arguments = [*arguments[1:], "--help"]
    if not arguments or arguments[0] in ("-h", "--help", "help"):
        sys.stdout.write(overview())
        return 0 if arguments else 2
    name = arguments[0]
    if name == "--version":
        name = "version"
    if name not in COMMANDS:
        raise _unknown(name)
    options = parser_of(name).parse(arguments[1:])
    status: int = options.run(options)
    return status


def parser_of(name: str) -> Parser:
    """The parser of one command; nothing but that command's file is loaded for it."""
    parser = Parser(
        prog=f"freecloud {name}",
        description=COMMANDS[name][1],
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=False,
    )
    importlib.import_module(COMMANDS[name][0]).configure(parser, name)
    return parser


def all_parsers() -> Iterator[tuple[tuple[str, ...], Parser]]:
    """Every command and every verb, with its parser."""
    for name in COMMANDS:
        yield from walk(parser_of(name), (name,))


def overview() -> str:
    """What `freecloud --help` prints."""
    from cli.layout import columns, wrapped

    room = columns(sys.stdout)
    width = max(map(len, COMMANDS)) + 4
    lines = [
        line
        for name, (_, summary) in COMMANDS.items()
        for line in wrapped(summary, room, first=f"  {name}".ljust(width), rest=" " * width)
    ]
    about = wrapped("Run apps, files and a SQL database across your own machines.", room)
    return "\n".join(["usage: freecloud COMMAND [--help]", "", *about, "", "commands:", *lines, "", GETTING_STARTED])


def _unknown(name: str) -> UsageError:
    if name.startswith("-"):
        return UsageError(f"flag {name} must come after the command", hint="use `freecloud COMMAND --flag`")
    found = [words for words, _ in all_parsers() if words[-1] == name and words[0] != "projects"]  # it mirrors `apps`
    verbs = [" ".join(words) for words in found if len(words) == min(map(len, found))]
    meant = (
        verbs[0] if len(verbs) == 1 and not COMMANDS.keys() & ELSEWHERE.get(name, ()) else near(name, list(COMMANDS))
    )
    hint = f"did you mean `freecloud {meant}`?" if meant else "see `freecloud --help`"
    return UsageError(f"unknown command {name!r}", hint=hint)


if __name__ == "__main__":
    sys.exit(main())
