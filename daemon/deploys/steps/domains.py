"""Checks that a manifest claims no other app's domain."""

from __future__ import annotations

from consensus.ledger.features.domains import DOMAINS_MAX, AddDomain
from daemon.apps.domains.ownership import appless_domains, custom_domains, domain_conflict, public_names
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.components import AppComponents
from mesh.errors import ManifestError
from scheduler.manifest.manifest import Manifest


async def check_domains(services: AppComponents, manifest: Manifest, text: str) -> None:
    """Refuse a manifest that lists a domain of another app.

    Raises:
        ManifestError: With the line of that domain in the text.
        NoQuorumError: The current owners are unknown.
    """
    if not manifest.domains:
        return
    await services.ledger.read_barrier(deadline=change_deadline(services))
    state = services.ledger.state
    owners, taken = public_names(state), {*custom_domains(state), *appless_domains(state)}
    for position, name in enumerate(manifest.domains):
        taken.add(name)
        if conflict := domain_conflict(state, owners, AddDomain(name, manifest.name, by_command=False)):
            what, hint = conflict.what, conflict.hint
        elif len(taken) > DOMAINS_MAX:
            what, hint = f"cannot add domain {name}: the limit is {DOMAINS_MAX} domains", "remove one that is not used"
        else:
            continue
        line, column = _place_of_domain(text, position)
        raise ManifestError(what, line=line, column=column, hint=hint)


def _place_of_domain(text: str, position: int) -> tuple[int, int]:
    from scheduler.manifest import yaml_nodes

    top = yaml_nodes.read_tree(text)
    assert isinstance(top, yaml_nodes.Mapping), "the manifest has been parsed"
    node = next(value for key, value in top.entries if key.text == "domains")
    item = node.items[position] if isinstance(node, yaml_nodes.Sequence) else node
    return item.line, item.column
