"""The entry point for deploys from Git on a trusted node. It imports the implementation at first use."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from consensus.ledger.ledger_state import LedgerState
from daemon.cluster.core import NodeCore
from scheduler.agent.runner import Runner

if TYPE_CHECKING:
    from daemon.apps.git.fetching import Fetcher
    from daemon.apps.git.follower import Deployer

FOLLOW = "git:follow:"
"""With an app's name, the secret that holds the branch that it follows."""

CREDENTIAL = "git:credential:"
"""With the URL of a server, an owner or a repository, the secret that holds its token or deploy key."""


def followed_apps(state: LedgerState) -> list[str]:
    return [name for name in state.apps if FOLLOW + name in state.secrets]


class GitService:
    def __init__(self, core: NodeCore, runner: Runner) -> None:
        self._core, self._runner = core, runner
        self._fetcher: Fetcher | None = None

    @property
    def fetcher(self) -> Fetcher:
        if self._fetcher is None:
            from daemon.apps.git.fetching import Fetcher

            self._fetcher = Fetcher(self._core, self._runner.context)
        return self._fetcher

    async def run(self, make_deployer: Callable[[], Deployer]) -> None:
        """Delete the checkouts of an earlier daemon, and follow branches whenever this node leads."""
        core = self._core
        if core.home.checkouts.exists():
            await self.fetcher.clear()
        while not (core.ledger.is_leader and followed_apps(core.ledger.state)):
            await core.change_signal.wait_after(core.change_signal.count)
        from daemon.apps.git.follower import follow_branches

        await follow_branches(core, self.fetcher, make_deployer())

    def problems(self) -> dict[str, str]:
        """Describe, by app, each followed branch whose newest commit is not deployed."""
        if not (apps := followed_apps(self._core.ledger.state)):
            return {}
        from daemon.apps.git.follow_store import current_problem

        return {app: problem for app in apps if (problem := current_problem(self._core, app))}

    def warnings(self) -> list[str]:
        return [f"{problem}; see `freecloud git show {app}`" for app, problem in self.problems().items()]
