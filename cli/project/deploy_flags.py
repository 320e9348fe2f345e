"""The flags with which `freecloud deploy` chooses a container, and the combinations that it refuses."""

from __future__ import annotations

import argparse
import os
from collections.abc import Sequence
from pathlib import Path

from cli.compose.flags import add_flags, used_flags
from mesh.errors import UsageError

SOURCES = ("--image", "--image-archive", "--dockerfile", "--compose", "--detect", "--entry")
"""Each of these says what to deploy, so only one can be given."""

EXCLUDED = {
    "--image": ("--process", "--build", "--provider", "--refresh-packages"),
    "--image-archive": ("--process", "--build", "--provider", "--refresh-packages"),
    "--dockerfile": ("--provider", "--refresh-packages"),
    "--compose": ("--manifest", "--process", "--port", "--publish", "--provider", "--refresh-packages"),
    "--detect": ("--manifest", "--provider"),
    "--entry": ("--manifest", "--provider", "--process"),
    "--provider": ("--build", "--mount", "--port", "--publish", "--no-page-check", "--pull"),
    **dict.fromkeys(("--redis", "--mongodb", "--mysql"), ("--process", "--provider", "--compose")),
}


def add_container_flags(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--image", metavar="REF", help="deploy an image from a registry; no folder is needed")
    parser.add_argument(
        "--image-archive", action="append", metavar="FILE", help="deploy the output of `docker save` (- for stdin)"
    )
    parser.add_argument(
        "--pull", action="store_true", help="take the images that the tags name now, in place of the deployed ones"
    )
    parser.add_argument(
        "--dockerfile", nargs="?", const=True, metavar="FILE", help="build the folder's Dockerfile, or this one"
    )
    parser.add_argument(
        "--build", choices=("mesh", "local"), help="build the Dockerfile on a node (default), or with docker or podman"
    )
    parser.add_argument(
        "--port", type=_port, metavar="N", help="the container's port (default: from EXPOSE, else 8080)"
    )
    parser.add_argument(
        "--publish",
        action="append",
        metavar="PORT:PORT[/udp]",
        help="open a port of the nodes that leads to one of the container's, as for `docker run`; can be repeated",
    )
    parser.add_argument(
        "--detect", action="store_true", help="detect the folder anew, although it was deployed in another way"
    )
    parser.add_argument(
        "--compose",
        action="append",
        nargs="?",
        const=True,
        metavar="FILE",
        help="deploy the folder's compose file, or this one; repeat it for override files",
    )
    add_flags(parser)


def _port(text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) <= 5 and 0 < int(text) < 65536):
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from 1 to 65535; give the container's own port")
    return int(text)


def check_flags(options: argparse.Namespace) -> None:
    """Refuse flags that are empty or contradict each other."""
    flags = dict.fromkeys([*SOURCES, *EXCLUDED, *(flag for others in EXCLUDED.values() for flag in others)])
    values = {flag: getattr(options, flag[2:].replace("-", "_")) for flag in flags}
    for flag, value in values.items():
        if value == "" or (isinstance(value, list) and "" in value):
            raise UsageError(f"{flag} is empty", hint="give a value, or omit it")
    given = [flag for flag, value in values.items() if value]
    if len(sources := [flag for flag in given if flag in SOURCES]) > 1:
        raise UsageError(f"{sources[0]} cannot be used with {sources[1]}", why="each of them says what to deploy")
    for flag in given:
        if other := next((other for other in EXCLUDED.get(flag, ()) if other in given), None):
            raise UsageError(f"{other} cannot be used with {flag}")


def refuse_compose_flags(options: argparse.Namespace) -> None:
    if used := used_flags(options):
        raise UsageError(f"{used[0]} needs a compose file", hint="add --compose")


def take_folder(options: argparse.Namespace) -> None:
    """Read `--dockerfile DIR` and `--compose DIR` as the flag without a value, followed by the folder."""

    def file_of(flag: str, value: str | bool) -> str | bool:
        if isinstance(value, bool) or not os.path.isdir(value):  # noqa: PTH112 (Path.is_dir raises in a closed folder)
            return value
        if options.folder is not None:
            raise UsageError(f"{flag} takes a file, but {value} is a folder", hint="give only one folder")
        options.folder = value
        return True

    if options.dockerfile:
        options.dockerfile = file_of("--dockerfile", options.dockerfile)
    if getattr(options, "compose", None):  # `init` lacks the flag
        options.compose = [file_of("--compose", value) for value in options.compose]


def compose_files(folder: Path, given: Sequence[str | bool]) -> list[Path]:
    """Return the files that `--compose` names. Each is relative to the app's folder, or else to the current one."""
    names = [name for name in given if isinstance(name, str)]
    if names and len(names) < len(given):
        raise UsageError("--compose is given both with and without a file", hint="name every file, the main one first")
    files = [folder / name if os.path.isfile(folder / name) else Path(name) for name in names]  # noqa: PTH113
    if missing := [path for path in files if not os.path.exists(path)]:  # noqa: PTH110
        raise UsageError(f"cannot deploy the compose file {missing[0]}", why="it does not exist")
    return files
