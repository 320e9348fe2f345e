"""`ChangeAccount` under crashes, partitions and leader changes, with each link and code used at all nodes at once.

The ledger and its proposer are the product's. `Request` is a double of `daemon.accounts.store.change` that takes the
same steps, and stores the account unencrypted.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import replace

import pytest

from consensus.ledger import apply_credentials
from consensus.ledger.apply_table import APPLY
from consensus.ledger.ledger_entries import NO_SECRET, ChangeAccount
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import ApiToken, SecretRecord
from daemon.accounts import PREFIX
from daemon.accounts.record import Account
from daemon.secrets.records import ATTEMPTS
from tests.sim.checkers.violation import Violation
from tests.sim.client import Answer
from tests.sim.cluster import Cluster
from tests.sim.cut_graphs import BOOTSTRAP_S, options
from tests.sim.faults.director import Director
from tests.sim.history import Outcome
from tests.sim.node import Node
from tests.tiers import sized

USERS = ("ada", "bob")
FAULTY_S, REQUEST_S = 60.0, 5.0
FAULTS = (("leader_crash", "crash", "power_loss"), ("leader_crash", "partition", "pause"))


def account_in(state: LedgerState, user: str) -> Account | None:
    stored = state.secrets.get(PREFIX + user)
    return None if stored is None else Account.decode(stored.ciphertext)


class Request:
    """One change at one node. Its number is the `created_ms` of the account that it stores, which makes that unique."""

    def __init__(self, number: int, kind: str, seen: Account) -> None:
        self.number, self.kind, self.seen = number, kind, seen
        self.outcome = Outcome.NOTHING
        self.replaced: Account | None = None
        self.conflicts = 0

    def attempt(self, node: Node) -> None:
        def caught_up(answer: Answer) -> None:
            if answer.outcome is Outcome.DONE and (entry := self._entry(node.state)):
                self.outcome = Outcome.UNKNOWN
                node.propose(entry, REQUEST_S, answered)

        def answered(answer: Answer) -> None:
            self.outcome = answer.outcome
            if answer.outcome is Outcome.REFUSED and answer.text == "conflict":
                self.conflicts += 1
                if self.conflicts < ATTEMPTS:
                    self.attempt(node)

        node.read(REQUEST_S, caught_up)

    def _entry(self, state: LedgerState) -> ChangeAccount | None:
        user, name = self.seen.name, PREFIX + self.seen.name
        self.replaced = account_in(state, user)
        if self.kind == "remove":
            return ChangeAccount(user, name, None, b"", revoke_all=True)
        if (new := self._decide(self.replaced)) is None:
            return None
        record = SecretRecord(name, 1, replace(new, created_ms=self.number).encode(), 0)
        mark = state.secrets[name].mark if self.replaced else NO_SECRET
        token = ApiToken(str(self.number), new.password_hash, bytes(32), ("read",), 0, 0, user, is_session=True)
        return ChangeAccount(
            user, name, record, mark, self.kind == "reset", session=token if self.kind == "code" else None
        )

    def _decide(self, current: Account | None) -> Account | None:
        seen = self.seen
        if self.kind == "reset":
            return Account(seen.name, "read", 0, link_hash=f"link {self.number}")
        if current is None or (current.link_hash, current.password_hash) != (seen.link_hash, seen.password_hash):
            return None
        if self.kind == "link":
            return replace(current, link_hash="", password_hash=f"password {self.number}")
        return replace(current, totp_step=seen.totp_step + 1) if current.totp_step <= seen.totp_step else None


class Story:
    """Users keep using their newest link or next code, while an admin resets and removes them."""

    def __init__(self, seed: int) -> None:
        drawn = replace(options(seed), nodes=3, voters=3)
        self.cluster = Cluster(replace(drawn, faults=FAULTS[seed % len(FAULTS)], fault_gap_s=6.0, outage_s=4.0))
        self.world = self.cluster.world
        self.requests: list[Request] = []
        self.leaders: set[tuple[str, int]] = set()
        self._rng = self.world.random("story")

    def run(self) -> None:
        director = Director(self.world)
        self.cluster.bootstrap(BOOTSTRAP_S)
        director.begin()
        end = self.world.agenda.now + FAULTY_S
        while self.world.agenda.now < end:
            user = self._rng.choice(USERS)
            self.use_everywhere(user)
            if (chance := self._rng.random()) < 0.3:
                self.send(self._rng.choice(list(self.world.hosts)), "remove" if chance < 0.1 else "reset", user)
            self.wait(self._rng.expovariate(2.0))
        director.stop()
        self.world.calm(frozenset(self.world.hosts))
        self.wait(6 * REQUEST_S)
        self._check_single_use()
        self._check_answers()

    def use_everywhere(self, user: str) -> list[Request]:
        """Send the user's link or next code to every node. Without an account, add it at every node."""
        seen = account_in(self.cluster.final_state(), user) if self.world.alive() else None
        kind = "reset" if seen is None else "link" if seen.link_hash else "code"
        return [self.send(host, kind, user, seen) for host in self.world.hosts]

    def send(self, host: str, kind: str, user: str, seen: Account | None = None) -> Request:
        request = Request(len(self.requests) + 1, kind, seen or Account(user, "read", 0))
        self.requests.append(request)
        if (node := self.cluster.node(host)) is not None:
            self.world.later(self.world.hosts[host], 0.0, lambda: request.attempt(node))
        return request

    def wait(self, seconds: float) -> None:
        """Let time pass, then check that no node has a session whose password was reset or whose user is gone."""
        self.world.agenda.run_until(self.world.agenda.now + seconds)
        for name, host in self.world.hosts.items():
            if (node := self.cluster.node(name)) is None:
                continue
            if node.leads():
                self.leaders.add((name, host.lives))
            for token in node.state.tokens.values():
                account = account_in(node.state, token.user)
                if account is None or account.password_hash != token.name:
                    raise Violation("session-ends", f"{name} has the session {token.token_id} beside {account!r}")

    def done(self, *kinds: str) -> list[Request]:
        return [each for each in self.requests if each.outcome is Outcome.DONE and each.kind in kinds]

    def _check_single_use(self) -> None:
        """No link or code is accepted twice, and no two changes replace the same version of an account."""
        uses = Counter(each.seen for each in self.done("link", "code"))
        versions = Counter(each.replaced for each in self.done("link", "code", "reset") if each.replaced)
        if repeated := [seen.created_ms for counts in (uses, versions) for seen, count in counts.items() if count > 1]:
            raise Violation("single-use", f"the accounts that the requests {repeated} stored were used twice")

    def _check_answers(self) -> None:
        """Acknowledged sessions exist until a reset or a removal, and refused ones do not."""
        state = self.cluster.final_state()
        for each in self.requests:
            account, is_stored = account_in(state, each.seen.name), str(each.number) in state.tokens
            is_valid = each.kind == "code" and account is not None and account.password_hash == each.seen.password_hash
            if each.outcome is not Outcome.UNKNOWN and is_stored != (is_valid and each.outcome is Outcome.DONE):
                raise Violation("answer", f"request {each.number} ended as {each.outcome}; stored: {is_stored}")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(sized(4, full=100)))
def test_a_link_or_code_works_once_and_a_reset_ends_all_sessions(seed: int) -> None:
    story = Story(seed)
    story.run()
    assert story.done("link") and story.done("code") and any(each.conflicts for each in story.requests)
    assert len(story.leaders) > 1

    story.send("n1", "reset", "ada")
    story.wait(REQUEST_S)
    for kind in ("link", "code", "code"):
        racing = story.use_everywhere("ada")
        story.wait(REQUEST_S)
        assert [each.kind for each in racing if each.outcome is Outcome.DONE] == [kind]
    assert sum(token.user == "ada" for token in story.cluster.final_state().tokens.values()) == 2


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("spoil", "checker"),
    [
        (lambda entry: replace(entry, expected_mark=b"", session=None), "single-use"),
        (lambda entry: replace(entry, revoke_all=False), "session-ends"),
        (lambda entry: replace(entry, session=None), "answer"),
    ],
    ids=["no-comparison", "no-revocation", "no-session"],
)
def test_the_checks_catch_a_planted_bug(
    spoil: Callable[[ChangeAccount], ChangeAccount], checker: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def apply(facts, entry, context):
        return apply_credentials.change_account(facts, spoil(entry), context)

    def run_stories() -> None:
        for seed in range(10):
            Story(seed).run()

    monkeypatch.setitem(APPLY, ChangeAccount, apply)
    with pytest.raises(Violation) as caught:
        run_stories()
    assert caught.value.checker == checker
