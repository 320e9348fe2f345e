"""`freecloud deploy`: check the manifest, pack the source, hand both over, and wait until it is healthy."""

from __future__ import annotations

import argparse
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import client_of, common, read_text
from daemon.client import Client
from mesh.errors import FailedError, FreecloudError, UsageError

if TYPE_CHECKING:
    from daemon.documents.apps import Bundle, CheckedManifest, DeployLine, Plan

MANIFEST_BYTES_MAX = 256 * 1024


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("--manifest", required=True, metavar="FILE", help="path to the app's app.yaml")
    parser.add_argument("--plan", action="store_true", help="show the planned changes without deploying")
    common(parser, run, "freecloud deploy --manifest app.yaml")


def run(options: argparse.Namespace) -> int:
    client = client_of(options)
    path = Path(options.manifest)
    text = read_text(path, MANIFEST_BYTES_MAX)
    try:
        checked: CheckedManifest = client.post("/v1/apps/check", {"manifest": text})
    except FreecloudError as error:
        raise _placed(text, error, path) from error
    if options.plan:
        return _plan(options, client, text)
    bundle = _upload(client, path.parent / checked["source"], path.parent)
    return _follow(options, client, {"manifest": text, "bundle": bundle["bundle"]})


def _placed(text: str, error: FreecloudError, path: Path) -> FreecloudError:
    """The error with its place in the file, as compilers write it; a terminal is shown the line itself, too."""
    for place in getattr(error, "__notes__", ()):
        number, column = (int(part) for part in place.split(":"))
        lines = text.split("\n")
        if sys.stderr.isatty() and 0 < number <= len(lines):
            line = lines[number - 1].rstrip().expandtabs(1)
            output.note(f"  {line}\n  {' ' * (column - 1)}^", as_is=True)
        what = f"{path}:{number}:{column}: {error.what}"
        return UsageError(what, why=error.why, hint=error.hint, code=error.stable_code)
    return error


def _plan(options: argparse.Namespace, client: Client, text: str) -> int:
    plan: Plan = client.post("/v1/apps/plan", {"manifest": text})
    if options.json:
        output.result(plan)
        return 0
    for step in plan["steps"]:
        output.sentence(step["text"], mark=step["sign"])
    for reason in plan["reasons"]:
        output.note(f"  {reason}")
    if not plan["steps"]:
        output.note("nothing to do")
    return 0


def _upload(client: Client, source: Path, project: Path) -> Bundle:
    bundle: Bundle
    if source.is_file():
        with source.open("rb") as content:
            bundle = client.send_file("POST", "/v1/bundles", content)
        return bundle
    from cli.commands.pack import pack

    with tempfile.TemporaryFile() as content:
        pack(source, content, project)
        content.seek(0)
        bundle = client.send_file("POST", "/v1/bundles", content)
    return bundle


def _follow(options: argparse.Namespace, client: Client, request: dict[str, Any]) -> int:
    progress = output.Progress()
    event: DeployLine
    final: DeployLine | None = None
    try:
        for event in client.lines("POST", "/v1/apps", body=request):
            final = event
            if options.json:
                output.result(event)
            else:
                progress.show(event["text"])
    finally:
        progress.end()
    if final is None:
        raise FailedError("the daemon did not report the result of the deploy", hint="see `freecloud apps list`")
    if final["outcome"] == "healthy":
        if not options.json:
            output.line(f"{final['app']} release {final['release']} is healthy")
            for url in final["urls"]:
                output.line(f"  {url}")
        return 0
    if not options.json:
        output.note(f"freecloud: {final['text']}")
        for log_line in final["log"]:
            output.note(f"  | {log_line}", as_is=True)
    return 1
