"""`freecloud top`: the current CPU, memory and traffic of nodes, apps and replicas."""

from __future__ import annotations

import argparse
import os
import select
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from cli import output
from cli.commands.top_figures import fetch_top
from cli.layout import GAP, padded, width
from cli.options import client_of, common
from daemon.base.escaping import one_line
from daemon.base.sizes import format_size
from mesh.errors import OutcomeUnknown, UnavailableError

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.metrics import AppUsage, Load, NodeUsage, ReplicaUsage, Top

REFRESH_S = 2.0

SORT_FIELDS = {
    "cpu": ("cpu_percent",),
    "memory": ("memory_bytes", "memory_used_bytes"),
    "requests": ("requests_per_second",),
    "name": (),
}

NODE_HEADINGS = ("node", "state", "cpu", "memory", "disk", "files", "req/s", "5xx/s", "p95", "sql/s")
APP_HEADINGS = ("app", "node", "cpu", "memory", "disk", "req/s", "5xx/s", "p95", "sql/s")
NO_APPS = "no apps; deploy one with `freecloud deploy`"

Line = tuple[str, str]
"""A text and its colour."""


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("--once", action="store_true", help="print one snapshot and exit, as with --json or a pipe")
    parser.add_argument("--sort", choices=list(SORT_FIELDS), default="cpu", help="order of the rows (default: cpu)")
    common(parser, run, "freecloud top --sort memory")


def run(options: argparse.Namespace) -> int:
    client = client_of(options, tell_age=False)
    top = _sorted(fetch_top(client), options.sort)
    if options.json:
        output.result(top)
    elif options.once or not output.Screen.is_available():
        _print(top)
    else:
        _refresh(client, top, options.sort)
    return 0


def _print(top: Top) -> None:
    output.table(NODE_HEADINGS, _node_rows(top))
    if top["apps"]:
        output.line("")
    output.table(APP_HEADINGS, _app_rows(top), empty=NO_APPS)
    for text in _warnings(top):
        output.warn(text)


def _refresh(client: Client, top: Top, order: str) -> None:
    """Redraw until q or Ctrl-C. While the node is unavailable, the last figures stay under the error."""
    problems: list[str] = []
    with output.Screen() as screen, _keyboard() as wait_for_quit:
        while True:
            screen.show(frame(top, problems, screen.rows()))
            if wait_for_quit(REFRESH_S):
                return
            try:
                top, problems = _sorted(fetch_top(client), order), []
            except (UnavailableError, OutcomeUnknown) as error:
                problems = [f"not updating: {error.what}"]


def frame(top: Top, problems: Sequence[str], height: int) -> list[Line]:
    """Lay out one screen. If both tables do not fit, each keeps at least half of the room."""
    counts = f"{output.count(len(top['nodes']), 'node')}, {output.count(len(top['apps']), 'app')}"
    head = [(f"{time.strftime('%H:%M:%S', time.localtime(top['at_s']))}  {counts}  (q to quit)", "bold")]
    head += [(text, "red") for text in problems] + [(text, "yellow") for text in _warnings(top)]
    nodes = _aligned(NODE_HEADINGS, _node_rows(top))
    apps = _aligned(APP_HEADINGS, _app_rows(top)) if top["apps"] else [(NO_APPS, "dim")]
    room = max(4, height - len(head) - 2)
    nodes = _cut(nodes, max(room // 2, room - len(apps)))
    return [*head, ("", ""), *nodes, ("", ""), *_cut(apps, room - len(nodes))]


def _cut(lines: list[Line], room: int) -> list[Line]:
    if len(lines) <= room:
        return lines
    return [*lines[: room - 1], (f"{len(lines) - room + 1} more; --once prints all", "dim")]


def _aligned(headings: Sequence[str], rows: Sequence[Sequence[str]]) -> list[Line]:
    """Align the two columns of names to the left, and the figures to the right."""
    table = [[name.upper() for name in headings], *([one_line(cell) for cell in row] for row in rows)]
    sizes = [max(map(width, column)) for column in zip(*table, strict=True)]
    lines = [
        GAP.join(padded(cell, sizes[at]) if at < 2 else cell.rjust(sizes[at]) for at, cell in enumerate(row))
        for row in table
    ]
    return [(lines[0], "dim"), *((line, "") for line in lines[1:])]


@contextmanager
def _keyboard() -> Iterator[Callable[[float], bool]]:
    """Yield a function that waits some seconds or for a key, and returns whether the key was q."""

    def sleep(seconds: float) -> bool:
        time.sleep(seconds)
        return False

    def read_key(seconds: float) -> bool:
        return bool(select.select([sys.stdin], [], [], seconds)[0]) and os.read(0, 64).lower()[:1] in (b"q", b"")

    if sys.platform == "win32" or not sys.stdin.isatty():
        yield sleep
        return
    import termios
    import tty

    saved = termios.tcgetattr(sys.stdin)
    tty.setcbreak(sys.stdin, termios.TCSANOW)
    try:
        yield read_key
    finally:
        termios.tcsetattr(sys.stdin, termios.TCSAFLUSH, saved)


def _sorted(top: Top, order: str) -> Top:
    def descending(row: Mapping[str, Any]) -> float:
        return -sum(row.get(field) or 0.0 for field in SORT_FIELDS[order])

    top["nodes"].sort(key=descending)
    top["apps"].sort(key=descending)
    for app in top["apps"]:
        app["replicas"].sort(key=descending)
    return top


def _warnings(top: Top) -> list[str]:
    found = [] if top["has_quorum"] else ["no quorum; see `freecloud status`"]
    if top["silent"]:
        found.append(f"no figures from {', '.join(top['silent'])}; totals are incomplete")
    return found


def _node_rows(top: Top) -> list[list[str]]:
    return [_node_row(node) for node in top["nodes"]]


def _node_row(node: NodeUsage) -> list[str]:
    return [
        node["name"],
        node["state"],
        _percent(node["cpu_percent"]),
        _share(node["memory_used_bytes"], node["memory_total_bytes"]),
        _share(node["disk_used_bytes"], node["disk_total_bytes"]),
        _bytes(node["file_stored_bytes"]),
        *_traffic(node),
        _rate(node["sql_statements_per_second"]),
    ]


def _app_rows(top: Top) -> list[list[str]]:
    rows = []
    for app in top["apps"]:
        rows.append([app["name"], "-", *_usage(app), _rate(app["sql_statements_per_second"])])
        rows += [[f"  {each['id']}", each["node"], *_usage(each), "-"] for each in app["replicas"]]
    return rows


def _usage(row: AppUsage | ReplicaUsage) -> list[str]:
    return [_percent(row["cpu_percent"]), _bytes(row["memory_bytes"]), _bytes(row["disk_bytes"]), *_traffic(row)]


def _traffic(row: Load) -> list[str]:
    ms = row["latency_p95_ms"]
    latency = "-" if ms is None else f"{ms / 1000:.1f}s" if ms >= 1000 else f"{ms:.{int(ms < 10)}f}ms"
    return [_rate(row["requests_per_second"]), _rate(row["errors_per_second"]), latency]


def _percent(value: float | None) -> str:
    return "-" if value is None else f"{value:.1f}%"


def _share(used: float | None, total: float | None) -> str:
    return "-" if used is None or not total else f"{100 * used / total:.0f}%"


def _bytes(value: float | None) -> str:
    return "-" if value is None else format_size(int(value))


def _rate(value: float | None) -> str:
    return "-" if value is None else f"{value:.{int(0 < value < 100)}f}"
