"""`freecloud telemetry`: the destinations of metrics, logs, traces and alerts."""

from __future__ import annotations

import argparse
import re
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import about, client_of, duration_ms, verb, verbs
from daemon.client import segment
from daemon.monitoring.export.kinds import INTERVAL_S, KINDS, SAMPLE_RATE
from mesh.errors import MissingError, UsageError

if TYPE_CHECKING:
    from daemon.documents.telemetry import Destination, DestinationChanged, Destinations, ExportCounts, ExportTests

PATH = "/v1/telemetry"
TEST_S = 90.0
COUNTS = ("state", "sent", "queued", "dropped")

ADD_EXAMPLES = """\
Secrets come from a prompt, or from these lines on stdin:
  https://HOST/api/v2/write?org=acme&bucket=mesh
  token: TOKEN
  Header-Name: VALUE

example:
  freecloud telemetry add slack
  freecloud telemetry add influx < influx.txt
  freecloud telemetry add otlp --header X-Api-Key
  freecloud telemetry add otlp --url http://10.0.0.5:4318"""


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud telemetry add otlp --url http://10.0.0.5:4318")
    add = verb(place, "add", "send metrics, logs, traces or alerts to a destination", add_destination, "")
    add.epilog = ADD_EXAMPLES
    takes = "otlp (traces, metrics, logs), influx (metrics), elastic (logs), or webhook, slack or alertmanager (alerts)"
    add.add_argument("kind", metavar="KIND", choices=list(KINDS), help=takes)
    add.add_argument("misplaced", nargs="*", default=[], help=argparse.SUPPRESS)
    add.add_argument("--name", help="name of the destination (default: the kind)")
    add.add_argument("--url", help="a URL without secrets (default: read it from a prompt or stdin)")
    add.add_argument("--with-token", action="store_true", help="read an API token, or a webhook's signing secret")
    add.add_argument(
        "--header", action="append", default=[], metavar="NAME", help="read the value of a request header; repeatable"
    )
    add.add_argument("--signals", metavar="LIST", help="for otlp: any of traces,metrics,logs (default: all)")
    sample = f"share of requests to trace, such as 10%% or 0.1 (default: {SAMPLE_RATE * 100:g}%%)"
    add.add_argument("--sample", metavar="RATE", help=sample)
    add.add_argument("--interval", metavar="DURATION", help=f"time between metrics samples (default: {INTERVAL_S}s)")
    add.add_argument("--replace", action="store_true", help="overwrite a destination of the same name")
    add.add_argument("--no-test", action="store_true", help="add it without sending a test item first")
    show = verb(place, "list", "list destinations and their counters", list_destinations, "freecloud telemetry list")
    show.add_argument("-v", "--verbose", action="store_true", help="show each node and signal")
    test = verb(place, "test", "send a test item from every trusted node", send_tests, "freecloud telemetry test otlp")
    about(test, "name", "destination", nargs="?", help="destination name (default: all)")
    remove = verb(place, "rm", "remove a destination", remove_destination, "freecloud telemetry rm otlp")
    about(remove, "name", "destination", help="destination name")


def add_destination(options: argparse.Namespace) -> int:
    from cli.commands.telemetry_input import read_target

    if options.misplaced:  # not quoted, because it is probably a URL or a token
        hint = "give a URL with --url; secrets are read from a prompt or stdin"
        raise UsageError("unexpected argument after the kind", hint=hint)
    body: dict[str, Any] = {"kind": options.kind, "name": options.name}
    body |= {"skip_test": options.no_test, "replace": options.replace}
    if options.signals is not None:
        body["signals"] = options.signals.lower().replace(",", " ").split()
    if options.sample is not None:
        body["sample_rate"] = _rate(options.sample)
    if options.interval is not None:
        body["interval_s"] = duration_ms(options.interval) // 1000
    client = client_of(options)
    client.get(PATH)  # an absent daemon must be reported before the prompts
    body |= read_target(options.kind, options.url, options.with_token, options.header)
    added: DestinationChanged = client.post(PATH, body, timeout=TEST_S)
    if options.json:
        output.result(added)
        return 0
    tested = "" if options.no_test else ", which accepted a test"
    output.note(f"added {added['name']}: sending {', '.join(added['signals'])} to {added['origin']}{tested}")
    for warning in added["warnings"]:
        output.warn(warning)
    return 0


def _rate(text: str) -> float:
    match = re.fullmatch(r"([0-9]{1,3}(?:\.[0-9]*)?|\.[0-9]+) ?(%?)", text.strip())
    if match is None or (rate := float(match[1]) / (100 if match[2] else 1)) > 1:
        raise UsageError(f"invalid sample rate {text!r}", hint="use a percentage such as 10%, or a share from 0 to 1")
    return rate


def list_destinations(options: argparse.Namespace) -> int:
    answer: Destinations = client_of(options).get(PATH)
    if options.json:
        output.result(answer)
        return 0
    destinations = answer["destinations"]
    if options.verbose:
        headings = ["name", "node", "signal", *COUNTS]
        rows = [
            [each["destination"], each["node"], each["signal"], *_counts(each)]
            for destination in destinations
            for each in destination["counts"]
        ]
    else:
        headings = ["name", "host", *COUNTS, "kind", "signals"]
        rows = [[each["name"], each["origin"], *_counts(each), each["kind"], _signals(each)] for each in destinations]
    empty = "no destinations; add one with `freecloud telemetry add KIND`"
    output.table(headings, rows, empty=empty)
    for destination in destinations:
        _explain(destination)
    if answer["silent"]:
        output.warn(f"the counts of {', '.join(answer['silent'])} are missing: no response")
    return 0


def _signals(destination: Destination) -> str:
    details = {
        "traces": f" ({(destination['sample_rate'] or 0) * 100:g}%)",
        "metrics": f" ({destination['interval_s']}s)",
    }
    return ", ".join(signal + details.get(signal, "") for signal in destination["signals"])


def _counts(counts: Destination | ExportCounts) -> list[str]:
    state = "failing" if counts["failing"] else "ok"
    return [state, str(counts["sent"]), str(counts["queued"]), str(counts["dropped"])]


def _explain(destination: Destination) -> None:
    """Print the causes of a destination's drops, and its last error."""
    reasons: dict[str, int] = {}
    for counts in destination["counts"]:
        for reason, number in counts["dropped_by_reason"].items():
            reasons[reason] = reasons.get(reason, 0) + number
    if reasons:
        output.note(
            f"{destination['name']}: dropped " + ", ".join(f"{reasons[why]} ({why})" for why in sorted(reasons))
        )
    if destination["last_error"]:
        last = max(destination["counts"], key=lambda each: each["last_error_at"] or "")
        where = f"{last['signal']} from {last['node']} at {last['last_error_at']}"
        output.note(f"{destination['name']}: last error ({where}): {last['last_error']}")


def send_tests(options: argparse.Namespace) -> int:
    client = client_of(options)
    names = [each["name"] for each in client.get(PATH)["destinations"]] if options.name is None else [options.name]
    if not names:
        raise MissingError("there is no telemetry destination", hint="add one with `freecloud telemetry add KIND`")
    answer: ExportTests = {"ok": True, "results": [], "silent": {}}
    for name in names:
        tests: ExportTests = client.post(f"{_path(name)}/test", timeout=TEST_S)
        answer["ok"] &= tests["ok"]
        answer["results"] += tests["results"]
        answer["silent"] |= tests["silent"]
    if options.json:
        output.result(answer)
    else:
        rows = [
            [each["destination"], each["node"], each["signal"], each["error"] or "ok"] for each in answer["results"]
        ]
        output.table(["name", "node", "signal", "result"], rows)
        for node, reason in answer["silent"].items():
            output.warn(f"{node} was not tested: {reason}")
    return 0 if answer["ok"] else 1


def remove_destination(options: argparse.Namespace) -> int:
    removed: DestinationChanged = client_of(options).delete(_path(options.name))
    if options.json:
        output.result(removed)
    else:
        output.note(f"removed {removed['name']}; the mesh has stopped sending to {removed['origin']}")
    return 0


def _path(name: str) -> str:
    if not name or "/" in name:
        raise UsageError("invalid destination name", hint="see `freecloud telemetry list`")
    return f"{PATH}/{segment(name)}"
