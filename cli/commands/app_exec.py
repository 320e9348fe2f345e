"""`freecloud apps exec`: run a command in a replica's environment."""

from __future__ import annotations

import argparse
import os
import re
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from cli import output
from cli.commands import exec_input
from cli.options import about, client_of
from daemon.client import Client, segment
from mesh.errors import UsageError

if TYPE_CHECKING:
    from cli.commands.exec_session import Input
    from daemon.documents.apps import ExecLine

PROMPTS = re.compile(r"(ba|da|z|k|a)?sh|fish|i?python[0-9.]*|node|deno|irb|lua|psql|sqlite3|h?top")
"""Programs that are interactive when they get no arguments."""

EDITORS = frozenset(("vi", "vim", "nano"))
INTERACTIVE_TASKS = frozenset(("shell", "shell_plus", "dbshell", "console", "createsuperuser", "changepassword"))
TASK_RUNNERS = frozenset(("manage.py", "django-admin", "django", "flask", "rails"))


def configure(parser: argparse.ArgumentParser) -> None:
    about(parser, "--replica", "replica", help="replica to use (default: any)")
    parser.add_argument("-u", "--user", metavar="USER[:GROUP]", help="run as this user of a container, such as root")
    stdin, tty = parser.add_mutually_exclusive_group(), parser.add_mutually_exclusive_group()
    stdin.add_argument(
        "-i",
        "--stdin",
        "--interactive",
        action="store_true",
        help="forward stdin until it ends (default: forward a pipe or file if the command reads it)",
    )
    stdin.add_argument("-n", "--no-stdin", action="store_true", help="give the command no input")
    tty.add_argument(
        "-t", "--tty", action="store_true", help="run on a terminal (default for a shell or REPL started at a terminal)"
    )
    tty.add_argument("-T", "--no-tty", action="store_true", help="never run on a terminal")
    parser.add_argument(
        "--exit-code", action="store_true", help="exit with the command's status instead of 1 (implied by -i and -t)"
    )
    parser.add_argument("words", nargs="+", metavar="COMMAND", help="command and its arguments, after --")


def run(options: argparse.Namespace) -> int:
    if options.json and (options.stdin or options.tty):
        raise UsageError("--json cannot be used with -i or -t", why="JSON output has lines of text and takes no input")
    if options.tty and sys.platform == "win32":
        raise UsageError("-t is not supported on Windows", hint="use -i, or run the command in WSL")
    client, path = client_of(options), f"/v1/apps/{segment(options.app)}/exec"
    request = {"command": options.words, "replica": options.replica}
    if options.user is not None:
        if not re.fullmatch(r"[\w.$-]{1,64}(:[\w.$-]{1,64})?", options.user):
            raise UsageError("invalid value for --user", hint="for example, root, www-data or 1000:1000")
        request["user"] = options.user
    if options.json:
        return _finish(options, _run_lines(options, client, path, request))
    from cli.commands.exec_session import run_session

    tty = options.tty or (not options.no_tty and _wants_terminal(options))
    stdin = _input_of(options, tty=tty)
    status, reason = run_session(client, path, {**request, "tty": tty, "term": _terminal_type()}, stdin)
    if reason:
        output.note(f"freecloud: {reason}")
    return status if tty or options.stdin else _finish(options, status)


def is_interactive(words: Sequence[str]) -> bool:
    """Check whether a command is a shell, a REPL or another program that is of no use without a terminal."""
    names = [word.rpartition("/")[2] for word in words]
    if names[0] in EDITORS:
        return True
    if PROMPTS.fullmatch(names[0]) and set(words[1:]) <= {"-i", "-l", "--login"}:
        return True
    arguments = words[-2:] if words[-2:-1] == ["changepassword"] else words[-1:]
    return arguments[0] in INTERACTIVE_TASKS and not TASK_RUNNERS.isdisjoint(names)


def _wants_terminal(options: argparse.Namespace) -> bool:
    """Other commands get no terminal unasked, because their output could then send escape sequences to the user's."""
    return not options.no_stdin and _is_at_terminal() and is_interactive(options.words)


def _is_at_terminal() -> bool:
    """Check that stdin and stdout are a terminal, and that this is not a background job, which reading would stop."""
    if sys.platform == "win32" or not (sys.stdin.isatty() and sys.stdout.isatty()):
        return False
    try:
        return os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()
    except OSError:
        return True  # it is not the controlling terminal, so there is no job control


def _input_of(options: argparse.Namespace, *, tty: bool) -> Input:
    from cli.commands.exec_session import Input

    if options.no_stdin:
        return Input.NONE
    if options.stdin or tty:
        return Input.ALL
    if exec_input.may_have_input():
        return Input.ON_DEMAND
    # A command typed at a prompt leads its process group. Within a script the keyboard is left to the script.
    return Input.ALL if _is_at_terminal() and os.getpgrp() == os.getpid() else Input.NONE


def _terminal_type() -> str:
    name = os.environ.get("TERM", "")
    return name if re.fullmatch(r"[A-Za-z0-9._+-]{1,64}", name) else "xterm"


def _run_lines(options: argparse.Namespace, client: Client, path: str, request: dict[str, Any]) -> int:
    """Run the command without input. Return its exit status."""
    status = 1
    event: ExecLine
    for event in client.lines("POST", path, body=request):
        if options.json:
            output.result(event)
        elif event["stream"] != "freecloud":
            text = event["text"].removesuffix("\n")
            if event["stream"] == "stderr":
                output.block(text)
            else:
                for line in text.split("\n"):
                    output.line(line)
        if event["exit_code"] is not None:
            status = event["exit_code"]
    return status


def _finish(options: argparse.Namespace, status: int) -> int:
    if options.exit_code or status == 0:
        return status
    if not options.json:
        output.note(f"freecloud: the command exited with status {status}")
    return 1
