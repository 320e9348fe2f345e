"""Upgrades nodes that are too old to run beside the new version: stops them all, and starts them on that version."""

from __future__ import annotations

from collections.abc import Sequence

from cli import output
from cli.providers.prompts import can_ask, confirm
from cli.upgrade.machines import Machine
from cli.upgrade.rollout import Broken, Rollout
from cli.upgrade.source import Source
from daemon.base.escaping import one_line
from mesh.errors import FailedError, RefusedError, UsageError

BACKUP = (
    "run `freecloud backup create DIR` with the installed version; if it lacks that command, stop the nodes, copy "
    "their state directories, and start them again"
)


def too_old(machines: Sequence[Machine], source: Source) -> list[Machine]:
    """Return the machines that cannot be switched one at a time. In a mesh at an old level, those are all of them."""
    trusted = [each for each in machines if each.is_trusted]
    if any(min(each.level, each.mesh_level or each.level) < source.minimum_level for each in trusted):
        return list(machines)
    return [each for each in machines if each.level < source.minimum_level]


def check_all_reached(machines: Sequence[Machine], source: Source) -> None:
    """Raise RefusedError if a trusted node has no session. It would keep the upgraded mesh from serving."""
    reached = {each.id for each in machines}
    nodes = next(each for each in machines if each.is_trusted).call("mesh")["nodes"]
    missing = [node for node in nodes if node["trusted"] and node["state"] != "removed" and node["id"] not in reached]
    if not missing:
        return
    names = [one_line(node["name"]) for node in missing]
    name = names[0] if len(names) == 1 else "NAME"
    raise RefusedError(
        f"cannot upgrade to {source.version} without {', '.join(names)}",
        why="this mesh is too old to be upgraded node by node, and serves again only when every trusted node is",
        hint=(
            f"start each missing node and add --ssh USER@HOST for it, or remove one that will not return with "
            f"`freecloud nodes remove {name}`; nothing was changed"
        ),
        code="upgrade.unreached",
    )


def check_no_old_relay(machines: Sequence[Machine], source: Source) -> None:
    """Raise RefusedError if two trusted nodes are linked through a node that stays old, and so will be cut off."""
    trusted = {each.name for each in machines if each.is_trusted}
    reached = {each.name for each in machines}
    for link in next(each for each in machines if each.is_trusted).call("links")["links"]:
        if {link["node"], link["peer"]} <= trusted and link["via"] is not None and link["via"] not in reached:
            node, peer, relay = (one_line(link[key]) for key in ("node", "peer", "via"))
            raise RefusedError(
                f"cannot upgrade to {source.version} while {node} reaches {peer} through {relay}",
                why=f"{relay} runs a version that gets no link from the new one",
                hint="connect the two directly, or first upgrade every node to 0.3.0; nothing was changed",
                code="upgrade.unreached",
            )


def ask_to_cut_off(machines: Sequence[Machine], source: Source, *, is_confirmed: bool) -> None:
    """Continue with old untrusted nodes only if the user confirms that the mesh, which was not reached, is upgraded."""
    if is_confirmed:
        return
    names = ", ".join(each.name for each in machines)
    effect = f"on {source.version}, {names} cannot connect to a mesh of the present version, and cannot return"
    if not can_ask():
        raise UsageError("no trusted node was reached", why=effect, hint="upgrade the trusted nodes, then add --yes")
    if not confirm(f"No trusted node was reached; {effect}. Are the trusted nodes upgraded?", default=False):
        raise UsageError("cancelled", why="nothing was changed")


def ask_for_backup(source: Source, *, is_confirmed: bool) -> None:
    """Explain the outage, and continue only if the user confirms a backup."""
    output.note(
        f"this mesh is too old to be upgraded node by node: all nodes will stop, and start on {source.version}. "
        "Apps, SQL and files are unavailable meanwhile, and the upgrade cannot be undone. Hosted nodes are cut off "
        "until you add them again."
    )
    if is_confirmed:
        return
    if not can_ask():
        raise UsageError("this upgrade needs a backup", why="it cannot be undone", hint=f"{BACKUP}; then add --yes")
    if not confirm("Do you have a current backup?", default=False):
        raise UsageError("cancelled", why="nothing was changed", hint=BACKUP)


def restart_all(machines: Sequence[Machine], source: Source, rollout: Rollout) -> None:
    """Stop every node, start every node on the new version, and wait until they work."""
    pending = [each for each in machines if each.release != source.release]
    worked = {each.id: each.call("working_parts")["parts"] for each in pending}
    for machine in pending:
        output.note(f"{machine.name}: stopping")
        stopped = machine.call("stop_for", name=source.release, worked=worked[machine.id])
        rollout.add_notices(machine, stopped["notices"])
    for machine in pending:
        output.note(f"{machine.name}: starting on {source.version}")
        machine.call("start_stopped")
        machine.release, machine.is_held = source.release, False
    try:
        rollout.observe_restarted(pending)
    except Broken as broken:
        what, hint = f"{broken.machine.name} failed on {source.version}", "see `freecloud status`"
        raise FailedError(what, why=broken.why, hint=hint, code="upgrade.down") from broken
