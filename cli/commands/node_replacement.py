"""`freecloud nodes replace`: continue without a node that will not return, and invite a machine in its place."""

from __future__ import annotations

import argparse
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import about, client_of, duration_ms, verb
from daemon.client import segment
from mesh.errors import FailedError, FreecloudError, RefusedError, UsageError

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.nodes import Node
    from daemon.documents.recovery import Replacement, ReplacementPlan

PLAN_S = 1000.0
"""A plan checks the copies of all files, for up to 15 minutes."""

INVITE_MS_MAX = 30 * 86_400_000


def add_replace_verb(place: Any) -> None:
    parser = verb(place, "replace", "replace a node that will not return", run, "freecloud nodes replace pi")
    about(parser, "name", "node", help="node name or ID")
    parser.add_argument("--plan", action="store_true", help="only show what would be lost and done")
    parser.add_argument("--gone", action="store_true", help="replace it although it is part-time or was stopped")
    parser.add_argument("--expires", default="1d", metavar="TIME", help="time until the invite expires (default: 1d)")
    parser.add_argument("-y", "--yes", action="store_true", help="accept the plan without a question")


def run(options: argparse.Namespace) -> int:
    from cli.providers import prompts

    client, life_ms = client_of(options), duration_ms(options.expires)
    if life_ms > INVITE_MS_MAX:
        raise UsageError("an invite's lifetime must be more than 0 and at most 30 days", code="limit.invite")
    plan = _fetch(client, options.name)
    if options.plan and options.json:
        output.result(plan)
        return 0
    _show(plan, output.sentence if options.plan else output.note)
    if options.plan:
        return 0
    if plan["may_return"] and not options.gone:
        why, hint = f"{plan['summary']}, so it may return", "if it will not return, add --gone"
        raise RefusedError("nothing was changed", why=why, hint=hint, code="member.may-return")
    if not options.yes:
        if not prompts.can_ask():
            raise UsageError("a replacement needs confirmation", hint="run it in a terminal, or add --yes")
        if not prompts.confirm(f"Replace {plan['name']}?", default=False):
            raise RefusedError("nothing was changed", why="the answer was no")
    result = _carry_out(client, plan, {"gone": options.gone, "life_ms": life_ms}, is_json=options.json)
    if options.json:
        output.result(result)
    return 0


def replace_lost(
    client: Client, nodes: Sequence[Node], agrees: Callable[[str], bool], *, is_json: bool
) -> Iterator[Replacement]:
    """Show the plans for the nodes that a recovery has left behind, and carry them out after one question."""
    ids = [node["id"] for node in nodes]
    plans = [_fetch(client, node_id, ids) for node_id in ids]
    for plan in plans:
        _show(plan, output.note)
    if plans and not agrees(f"Replace {' and '.join(plan['name'] for plan in plans)}?"):
        for plan in plans:
            name_the_command(plan["name"], may_return=plan["may_return"])
        return
    accepted = {key for plan in plans for key in plan["accept"]}
    body: dict[str, object] = {"gone": True, "along_with": ids}
    for plan in plans:
        yield _carry_out(client, {**plan, "accept": sorted(accepted)}, body, is_json=is_json)


def name_the_command(name: str, *, may_return: bool = False) -> None:
    command = f"freecloud nodes replace {name}" + " --gone" * may_return
    output.note(f"{name} is still a member; if it will not return, run `{command}`")


def _path(node: str) -> str:
    return f"/v1/nodes/{segment(node)}/replacement"


def _fetch(client: Client, name: str, along_with: Sequence[str] = ()) -> ReplacementPlan:
    plan: ReplacementPlan = client.call(
        "GET", _path(name), query={"along_with": ",".join(along_with) or None}, timeout=PLAN_S
    )
    return plan


def _show(plan: ReplacementPlan, say: Callable[[str], None]) -> None:
    say(f"{plan['summary']}.")
    say("This would be lost:" if plan["losses"] else "No data would be lost.")
    for loss in plan["losses"]:
        say(f"  - {loss}")
    say("The plan:")
    for number, step in enumerate(plan["steps"], 1):
        say(f"  {number}. {step}")
    if plan["afterwards"]:
        say("Afterwards:")
    for text in plan["afterwards"]:
        say(f"  - {text}")


def _carry_out(client: Client, plan: ReplacementPlan, body: dict[str, object], *, is_json: bool) -> Replacement:
    """Follow the replacement, and print its result unless `is_json`. The id guards against a change of the name."""
    progress, said = output.Progress(), 0
    again = f"to finish, run `freecloud nodes replace {plan['name']}{' --gone' * plan['may_return']}` again"
    accepted = {**body, "accept": plan["accept"]}
    try:
        lines: Iterator[Replacement] = client.lines("POST", _path(plan["id"]), body=accepted, timeout=PLAN_S)
        for line in lines:
            for text in line["completed"][said:]:
                progress.end()
                output.note(text)
            said = len(line["completed"])
            if line["done"]:
                break
            progress.show(f"next: {line['text']}")
        else:
            raise FailedError("the daemon did not report the result")
    except KeyboardInterrupt:
        progress.end()
        output.note(f"interrupted; {again}")
        raise
    except FreecloudError as error:
        error.hint = error.hint or again
        raise
    finally:
        progress.end()
    if not is_json:
        _show_result(line)
    return line


def _show_result(result: Replacement) -> None:
    invite, command = result["invite"], result["command"]
    assert invite is not None and command is not None, "the last line has them"
    for notice in invite["notices"]:
        output.note(notice)
    output.note(f"Run this on the machine that replaces {result['name']}, before {invite['expires_at']}:")
    output.line(command)
    output.finish()  # so that the order holds when both streams go to one pipe
    for text in result["afterwards"]:
        output.warn(text)
