"""The main node of a group with two voters, which may continue as the only voter.

Every quorum of two voters is both of them, so every quorum includes the main node. A configuration in which it is the
only voter therefore has the same guarantees: the main node has every committed entry, and no other replica can be
elected, commit or confirm a read without it. It needs nobody's vote to switch to that configuration. Giving the role
to the other voter does change the guarantees, and goes through joint consensus.

This relies on the main node's log being its latest one. A log that was rolled back unnoticed forks the history. So each
term in which the main node leads alone has a random number and is listed in the configuration, which lets it recognize
a replica from the other branch even after the log was compacted.

Source: dynamic quorums with a distinguished site, Jajodia and Mutchler, "Dynamic voting algorithms" (TODS 1990).
"""

from __future__ import annotations

from dataclasses import replace

from consensus.raft.messages import Configuration, Solo
from mesh.names import NodeId

MAIN_NODE_LEVEL = 31

TERM_STEP_MAX = 1024
"""An election of the main node alone raises the term by a random number up to this."""

SOLO_TERMS_MAX = 64
"""The most terms that a configuration lists. Later ones are numbered as usual, and cannot be checked."""


def has_solo_terms(configuration: Configuration) -> bool:
    """Check whether the configuration is that of a main node alone, and can list another term."""
    return configuration.solo is not None and len(configuration.solo.terms) < SOLO_TERMS_MAX


def is_main(configuration: Configuration, node_id: NodeId) -> bool:
    """Check whether the node is the main node of two voters, in either half of a joint configuration."""
    return node_id in (configuration.main, configuration.main_outgoing)


def without_second(configuration: Configuration, main: NodeId) -> Configuration:
    """Return the configuration in which `main` is the only voter of each half whose main node it is."""
    if configuration.main == main:
        configuration = replace(configuration, voters=frozenset({main}), main=None)
    if configuration.main_outgoing == main:
        configuration = replace(configuration, voters_outgoing=frozenset({main}), main_outgoing=None)
    if configuration.voters == configuration.voters_outgoing == {main}:
        return replace(configuration, voters_outgoing=frozenset())
    return configuration


def with_solo_term(configuration: Configuration, before: Configuration, index: int, term: int) -> Configuration:
    """Record in the configuration for entry `index` that its only voter leads alone from there on, if that is so.

    Args:
        configuration: The configuration to append.
        before: The current one. Nothing is recorded unless it has a main node, or its main node is alone already.
    """
    if configuration.is_joint or len(configuration.voters) > 1:
        return configuration
    if before.solo is not None:
        return replace(configuration, solo=Solo(before.solo.absent, (*before.solo.terms, (index, term))))
    if before.main is None and before.main_outgoing is None:
        return configuration
    absent = min(set(before.all_voters()) - configuration.voters)
    return replace(configuration, solo=Solo(absent, ((index, term),)))


def is_other_branch(solo: Solo, index: int, term: int) -> bool:
    """Check whether a replica's committed entry contradicts the main node's committed entry at the same index."""
    begun = [solo_term for first, solo_term in solo.terms if first <= index]
    if not begun:
        return False
    return term < begun[-1] if len(begun) == SOLO_TERMS_MAX else term != begun[-1]
