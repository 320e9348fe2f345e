"""Everything about a run that chance decides beforehand, drawn from the seed, printed, and never drawn again.

Each seed takes its own subset of faults and workloads and its own constants ("swarm"), so that nothing comes to
depend on a default and combinations arise that nobody would have listed. Ranges of the network: the faults page, 1a.
"""

from __future__ import annotations

import random
from collections.abc import Mapping
from dataclasses import dataclass, fields, replace

from consensus.groups import SLOTS
from consensus.ledger.ledger_facts import LEDGER_LIMITS, LedgerLimits
from consensus.raft.solo import MAIN_NODE_LEVEL
from tests.sim.network import NetworkOptions

FAULTS = (
    "clock_drift",
    "clock_step",
    "clog",
    "clone",
    "crash",
    "crash_at_effect",
    "disk_full",
    "disk_stall",
    "flapping",
    "fsync_fails",
    "leader_crash",
    "link_reset",
    "lost_disk",
    "lying_fsync",
    "majority_lost",
    "old_state",
    "one_way_cut",
    "partial_cut",
    "partition",
    "pause",
    "power_loss",
    "rot",
    "slow_node",
    "suspend",
)
"""The names of the files in tests/sim/faults; a test keeps both lists equal."""

WORKLOADS = (
    "apps",
    "bursts",
    "deployments",
    "handover",
    "inserts",
    "invites",
    "liars",
    "membership",
    "objects",
    "pairing",
    "partings",
    "pieces",
    "reconfiguration",
    "registers",
    "shards",
    "strangers",
    "tales",
    "tokens",
    "transfers",
)
"""The names of the files in tests/sim/workloads; a test keeps both lists equal."""


LASTING = (
    "clock_drift",
    "clone",
    "crash",
    "one_way_cut",
    "partial_cut",
    "partition",
    "pause",
    "power_loss",
    "suspend",
)
"""Faults that can last until somebody has to act on them."""

SHARE = 0.55
"""Of the seeds, in which a fault may strike."""

SHARE_OF_THE_RARE = {"clone": 0.8, "disk_full": 0.8, "flapping": 0.7, "lost_disk": 0.7, "lying_fsync": 0.9}
"""Those that find their moment less often, or change less when they do."""

WORKLOAD_SHARE = 0.7
RARER_WORKLOADS = {"inserts": 0.0, "objects": 0.35, "pairing": 0.0, "pieces": 0.2, "shards": 0.0, "transfers": 0.25}
"""What they ask of consensus, the registers ask as well."""

PATIENT_EVERY, PATIENT_FIRST = 16, 7
"""Seeds in which apps are deployed and really move; few enough that each kind of fault still strikes in many others."""

APPS_MOVE = "deployments"
"""The workload of those seeds, which no other one draws."""

FILES_FROM = 1_000_000
"""From this seed on five nodes are asked for nothing but files, and what happens to them is mostly to be killed."""

TABLES_FROM = 2_000_000
"""From this one on nothing is asked for but SQL, and one leader after the other is ambushed."""

SHARDS_FROM = 3_000_000
"""From this one on the SQL tables are sharded."""

TWO_FROM = 4_000_000
"""From this one on the mesh has two always-on nodes, one of them the main node, and sometimes a third."""

BESIDE_AMBUSH_SHARE = 0.1

NO_GROUPS_SHARE, OLD_BUCKETS_SHARE = 0.1, 0.25
"""Of the seeds with objects."""

KILLS = ("crash", "crash_at_effect", "leader_crash", "power_loss")
KILL_SHARE, BESIDE_KILLS_SHARE = 0.5, 0.15

SAFETY_STEPS = 8_000
"""A large and busy mesh gets less time: another seed finds more for the same money than the rest of this one."""


@dataclass(frozen=True, slots=True)
class Constants:
    """What the cores are configured with; the product's defaults are one point of this space."""

    heartbeat_s: float
    election_s_min: float
    election_s_max: float
    batch_entries_max: int
    batch_bytes_max: int
    inflight_max: int
    chunk_bytes: int
    snapshot_every: int  # applied entries between snapshots
    snapshot_bytes: int  # or so many bytes of them
    log_kept: int  # entries left before a snapshot when the log is cut
    probe_interval_s: float
    probe_timeout_s: float
    push_pull_interval_s: float
    segment_bytes: int
    log_bytes_kept: int  # likewise, by size
    uncommitted_bytes_max: int
    pending_max: int  # proposals that wait at one node
    reads_max: int
    snapshot_resend_s: float
    snapshot_stall_s: float
    waiting_max: int  # requests of one node under way
    ledger: LedgerLimits


@dataclass(frozen=True, slots=True)
class Options:
    """One seed's run."""

    seed: int
    nodes: int
    voters: int
    safety_s: float
    safety_steps: int  # the phase is over sooner if so much has happened
    network: NetworkOptions
    faults: tuple[str, ...]
    fault_gap_s: float  # mean true time between two strikes of one fault
    outage_s: float  # mean length of what lasts
    workloads: tuple[str, ...]
    clients: int
    think_s: float  # mean pause of a client between two operations
    request_s: float  # deadline of a client's request
    drift: float  # clocks run at 1 ± this
    disk_delay_s: float  # mean time of a write with its fsync
    damage: float  # chance that an unsynced write does not survive power loss whole
    encode: float  # share of messages that go through their codec
    constants: Constants
    follow_apps: bool = False  # in the calm, until what runs is what is wanted
    is_of_files: bool = False  # see `FILES_FROM`
    is_of_tables: bool = False  # see `TABLES_FROM`
    slots: tuple[int, ...] = ()  # of the groups that buckets lie in, by turns; 0: the ledger, where old ones stay
    patient_nodes: tuple[str, ...] = ()  # the nodes with `timing = patient`
    direct_reads: bool = False  # reads of the ledger try one round trip first, as those of SQL do
    feature_level: int = 3

    def text(self) -> str:
        """One line a field, for the head of a printed trace."""
        lines: list[str] = []
        for field in fields(self):
            value = getattr(self, field.name)
            if field.name in ("faults", "workloads"):
                value = " ".join(value)
            lines.append(f"# {field.name}: {value}")
        return "\n".join(lines)


def draw(seed: int) -> Options:
    """The options of this seed."""
    drawn = _draw(seed)
    if seed >= TWO_FROM:
        return of_two(drawn)
    if seed >= SHARDS_FROM:
        return replace(of_tables(drawn), workloads=("inserts", "shards"), clients=2, think_s=0.1)
    if seed >= TABLES_FROM:
        return of_tables(drawn)
    if seed >= FILES_FROM:
        return with_groups(of_files(drawn))
    if seed % PATIENT_EVERY == PATIENT_FIRST:
        return patient(drawn)
    return with_groups(drawn) if "objects" in drawn.workloads else drawn


def with_groups(options: Options) -> Options:
    """Buckets lie in two or three groups; in some seeds a part of them is still in the ledger, in a few all are."""
    rng = random.Random(f"options:{options.seed}:groups")
    if rng.random() < NO_GROUPS_SHARE:
        return options
    slots = rng.sample(SLOTS, rng.choice((2, 2, 3)))
    if rng.random() < OLD_BUCKETS_SHARE:
        slots[rng.randrange(len(slots))] = 0
    return replace(options, slots=tuple(slots))


def patient(options: Options) -> Options:
    """Few faults, but long ones, and apps that are waited for: what is exclusive moves after 20 s of absence."""
    rng = random.Random(f"options:{options.seed}:long")
    return replace(
        options,
        safety_s=rng.uniform(40.0, 60.0),
        faults=tuple(sorted(rng.sample(LASTING, 3))),
        fault_gap_s=rng.uniform(12.0, 24.0),
        outage_s=rng.uniform(8.0, 20.0),
        workloads=(APPS_MOVE, "registers"),
        clients=1,
        think_s=1.0,
        follow_apps=True,
    )


def of_files(options: Options) -> Options:
    """Short and dense: half of the other seeds have no files, and in the rest few writes get through."""
    rng = random.Random(f"options:{options.seed}:files")
    shares = {**dict.fromkeys(KILLS, KILL_SHARE), "crash": 1.0}
    return replace(
        options,
        nodes=5,
        safety_s=rng.uniform(4.0, 10.0),
        safety_steps=SAFETY_STEPS // 3,
        faults=_subset(options.seed, FAULTS, BESIDE_KILLS_SHARE, shares),
        network=_milder(options.network),
        fault_gap_s=rng.uniform(2.0, 5.0),
        outage_s=rng.uniform(0.1, 1.5),
        workloads=("objects", "pieces"),
        think_s=rng.uniform(0.1, 0.4),
        request_s=rng.uniform(1.0, 3.0),
        is_of_files=True,
    )


def of_tables(options: Options) -> Options:
    """Short and dense, as those of files; followers die by the clock."""
    rng = random.Random(f"options:{options.seed}:tables")
    voters = rng.choice((3, 3, 3, 3, 5))
    return replace(
        options,
        nodes=voters + rng.choice((0, 0, 0, 1)),
        voters=voters,
        safety_s=rng.uniform(4.0, 10.0),
        safety_steps=SAFETY_STEPS // 4,
        faults=_subset(options.seed, FAULTS, BESIDE_AMBUSH_SHARE, {"crash": KILL_SHARE}),
        network=_milder(options.network),
        outage_s=rng.uniform(0.1, 1.0),
        workloads=("inserts", "transfers"),
        clients=rng.choice((1, 2)),
        think_s=rng.uniform(0.1, 0.4),
        request_s=rng.uniform(0.5, 2.5),
        is_of_tables=True,
    )


def of_two(options: Options) -> Options:
    """Few faults at a time, which often last long enough for the main node to continue alone."""
    rng = random.Random(f"options:{options.seed}:two")
    timeout_s = options.constants.election_s_max
    has_files = rng.random() < 0.5
    return replace(
        options,
        nodes=rng.choice((2, 2, 3)),
        voters=2,
        feature_level=MAIN_NODE_LEVEL,
        safety_s=rng.uniform(40.0, 80.0) * timeout_s,
        safety_steps=2 * SAFETY_STEPS,
        faults=_subset(options.seed, FAULTS, 0.15, {"crash": 0.6, "partition": 0.8, "majority_lost": 0.4}),
        network=_milder(options.network),
        fault_gap_s=rng.uniform(10.0, 30.0) * timeout_s,
        outage_s=rng.uniform(2.0, 8.0) * timeout_s,
        workloads=("objects", "pairing", "registers") if has_files else ("pairing", "registers"),
        slots=tuple(rng.sample(SLOTS, 2)) if has_files else (),
        clients=2,
        think_s=rng.uniform(0.3, 1.0),
        direct_reads=rng.random() < 0.5,
    )


def _milder(network: NetworkOptions) -> NetworkOptions:
    return replace(
        network,
        loss=network.loss / 4,
        delay_min_s=network.delay_min_s / 4,
        delay_mean_s=network.delay_mean_s / 4,
        clog=network.clog / 4,
    )


def _draw(seed: int) -> Options:
    rng = random.Random(f"options:{seed}")
    voters = rng.choice((3, 3, 3, 5, 5))
    constants = _draw_constants(rng, random.Random(f"options:{seed}:limits"))
    workloads = _subset(seed, WORKLOADS, WORKLOAD_SHARE, RARER_WORKLOADS)
    return Options(
        seed=seed,
        nodes=voters + rng.choice((0, 0, 1, 2, 4)),
        voters=voters,
        safety_s=rng.uniform(12.0, 25.0),
        safety_steps=SAFETY_STEPS,
        network=_draw_network(rng, constants),
        faults=_subset(seed, FAULTS, SHARE, SHARE_OF_THE_RARE),
        fault_gap_s=rng.uniform(4.0, 16.0),
        outage_s=rng.uniform(0.5, 5.0),
        workloads=tuple(sorted({"registers", *workloads} - {APPS_MOVE})),
        clients=rng.randint(2, 5),
        think_s=rng.uniform(0.05, 0.6),
        request_s=rng.uniform(2.0, 8.0),
        drift=rng.choice((0.0, 0.02, 0.1)),
        disk_delay_s=rng.choice((0.0002, 0.002, 0.02)),
        damage=rng.uniform(0.8, 1.0),
        encode=rng.choice((0.05, 0.2)),
        constants=constants,
    )


def without(options: Options, fault: str) -> Options:
    """The same run but for this fault: every other draw stays what it was."""
    return replace(options, faults=tuple(name for name in options.faults if name != fault))


def _draw_network(rng: random.Random, constants: Constants) -> NetworkOptions:
    # A link that is slower than elections are patient never has a leader, which tests nothing: delays keep below.
    patience = constants.election_s_min
    return NetworkOptions(
        loss=rng.choice((0.0, 0.01, rng.uniform(0.0, 0.3))),
        replay=rng.choice((0.0, rng.uniform(0.0, 0.5))),
        delay_min_s=rng.uniform(0.0, min(0.030, patience / 20)),
        delay_mean_s=rng.uniform(0.002, min(0.100, patience / 8)),
        clog=rng.choice((0.0, rng.uniform(0.0, 0.005))),
        clog_s_max=rng.uniform(0.1, 5.0),
    )


def _draw_ledger(rng: random.Random) -> LedgerLimits:
    """The product's, or, in some seeds each, so little that a busy minute fills it."""
    return replace(
        LEDGER_LIMITS,
        members=rng.choice((10_000, 10_000, 10_000, 15)),
        apps=rng.choice((1_000, 1_000, 5)),
        tokens=rng.choice((1_000, 1_000, 8)),
        secrets=rng.choice((1_000, 1_000, 20)),
        sessions=rng.choice((10_000, 10_000, 12)),
        secret_bytes=1_000,
        releases_kept=rng.choice((2, 10)),
        invite_kept_ms=rng.choice((3_000, LEDGER_LIMITS.invite_kept_ms)),
    )


def _draw_constants(rng: random.Random, limits: random.Random) -> Constants:
    election = rng.choice((0.5, rng.uniform(0.3, 1.5)))
    return Constants(
        heartbeat_s=rng.choice((0.15, rng.uniform(0.05, 0.24))) * election / 0.5,
        election_s_min=election,
        election_s_max=election * rng.uniform(1.5, 2.5),
        batch_entries_max=rng.choice((1, 2, 8, 64)),
        batch_bytes_max=rng.choice((512, 4096, 1024 * 1024)),
        inflight_max=rng.choice((1, 2, 16, 32)),  # more, on paths without an order, is a storm of refusals alone
        chunk_bytes=rng.choice((256, 1024, 65_536)),
        snapshot_every=rng.choice((8, 20, 60, 200)),
        log_kept=rng.choice((0, 4, 20, 100)),
        probe_interval_s=rng.uniform(0.4, 1.2),
        probe_timeout_s=rng.uniform(0.15, 0.35),
        push_pull_interval_s=rng.uniform(3.0, 10.0),
        segment_bytes=rng.choice((4096, 16_384, 65_536)),
        log_bytes_kept=limits.choice((2048, 16_384, 4 * 1024 * 1024)),
        uncommitted_bytes_max=limits.choice((2048, 16_384, 16 * 1024 * 1024)),
        pending_max=limits.choice((4, 64, 1024)),
        reads_max=limits.choice((2, 16, 4096)),
        snapshot_resend_s=limits.choice((0.3, 2.0)),
        snapshot_stall_s=limits.choice((0.7, 3.0, 30.0)),
        waiting_max=limits.choice((12, 1024, 1024)),
        ledger=_draw_ledger(limits),
        snapshot_bytes=limits.choice((4096, 8 * 1024 * 1024)),
    )


def _subset(
    seed: int, names: tuple[str, ...], share: float, shares: Mapping[str, float] | None = None
) -> tuple[str, ...]:
    """Each by a chance of its own, so that a new file changes nothing about the old ones' seeds."""
    others = shares or {}
    return tuple(name for name in names if random.Random(f"options:{seed}:{name}").random() < others.get(name, share))
