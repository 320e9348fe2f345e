"""What `freecloud recover` does to open an epoch, of the ledger or of a group beside it; an operator's steps.

Whoever calls sees all survivors at once, and calls again and again: a step that is lost is made anew.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from types import SimpleNamespace
from typing import Any

from consensus.groups.recovery import GroupPosition, GroupRecovery, is_lost
from consensus.replica.epochs import epoch_number
from tests.sim.group_host import Seated
from tests.sim.hosted import Hosted
from tests.sim.node import Node
from tests.sim.world import World


class Openings:
    """One operator's."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._numbers: dict[int, int] = {}  # by group: of the epoch that all survivors are told of now

    def go_on(self, survivors: Sequence[Seated], *, noted: int = 1) -> None:
        """The number first, then the epoch; `noted`: the newest one that the ledger knows of."""
        world, group = self._world, survivors[0].number
        heard = [seat.group.status().reserved_epoch for seat in survivors]
        if group in self._numbers and min(heard) >= self._numbers[group]:
            del self._numbers[group]
            best = max(survivors, key=lambda seat: seat.rank())
            # Whoever still wants the file of a part holds a log without its state.
            others = [seat for seat in survivors if seat.state.is_complete and best.state.is_complete]
            held = {seat.name: seat.held() for seat in {best, *others}}
            world.later(world.hosts[best.name], 0.0, lambda: best.open_epoch(held))
            return
        number = self._numbers[group] = max(epoch_number(max(noted, *(seat.epoch() for seat in survivors))), *heard) + 1
        for seat in survivors:
            world.later(world.hosts[seat.name], 0.0, partial(seat.announce_epoch, number))

    def recover_groups(self, survivors: Sequence[Node]) -> bool:
        """A step for each group that the product takes for lost; returns whether there is any."""
        found: dict[int, list[tuple[GroupPosition, Hosted]]] = {}
        noted: dict[int, int] = {}
        for node in survivors:
            for hosted in _hosted(node):
                found.setdefault(hosted.number, []).append((_remains(node, hosted), hosted))
                noted[hosted.number] = max(hosted.group.recorded_epoch, noted.get(hosted.number, 1))
        is_any_lost = False
        for number, them in sorted(found.items()):
            them.sort(key=lambda each: each[0].rank, reverse=True)
            if not is_lost([remains for remains, _ in them]):
                self._numbers.pop(number, None)
                continue
            is_any_lost = True
            if all(hosted.group.is_flushed for _, hosted in them):  # the command waits for each disk
                self.go_on([hosted for _, hosted in them], noted=noted[number])
        return is_any_lost


def knows_epochs(survivors: Sequence[Node]) -> bool:
    """Whether the ledger knows of the epochs that their groups are in, which the command waits for."""
    return all(hosted.group.epoch <= hosted.group.recorded_epoch for node in survivors for hosted in _hosted(node))


def _hosted(node: Node) -> list[Hosted]:
    return [] if node.groups is None else list(node.groups.hosted.values())


def _remains(node: Node, hosted: Any) -> GroupPosition:
    """The product's own answer."""
    asked: Any = SimpleNamespace(_is_copy=lambda: node.agreeing.clone_guard.is_suspected)
    return GroupRecovery._position_of(asked, hosted)
