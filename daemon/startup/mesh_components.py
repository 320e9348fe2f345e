"""The parts of a running node that exist before it serves apps, files, SQL or the API."""

from __future__ import annotations

import random
from collections.abc import Callable

from consensus.fsm.sqlite_part import SqlitePart
from consensus.groups.recovery import GroupRecovery
from consensus.groups.service import Groups
from consensus.ledger.ledger import Ledger
from daemon.base.changes import ChangeSignal
from daemon.base.tasks import BackgroundTasks
from daemon.cluster.discovery.address_book import AddressBook
from daemon.cluster.views import MemberViews
from daemon.config.config import Config
from daemon.config.home import Home
from daemon.config.listeners import Listeners
from daemon.local.events import EventLog
from daemon.local.refusals import Refusals
from daemon.secrets.keys import KeyHolder
from daemon.secrets.sealed_secrets import SealedSecrets
from gossip.service import Gossip
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from mesh.peers.peers import Peers
from mesh.rpc.server import RpcServer
from mesh.security.identity import Identity
from query.store.tables import StoreTables


@dataclass(frozen=True, slots=True)
class MeshComponents:
    """A running node's networking, gossip and Raft components, on which its app, file, SQL and API services build."""

    config: Config
    home: Home
    identity: Identity
    boot_counter: int
    name: str  # from the mesh file; the name in the cluster state takes precedence
    listeners: Listeners
    peers: Peers
    server: RpcServer
    gossip: Gossip
    address_book: AddressBook
    views: MemberViews
    ledger: Ledger
    groups: Groups
    group_recovery: GroupRecovery
    keys: KeyHolder
    secrets: SealedSecrets
    store: SqlitePart[StoreTables]
    store_key: bytes
    shards_key: bytes  # outlives a reset of the Raft state, because the node may have the last copy of a shard
    events: EventLog
    refusals: Refusals
    change_signal: ChangeSignal
    tasks: BackgroundTasks
    rng: random.Random
    registration_notice: Callable[[], str]
    stop: Callable[[], None]
    stop_with: Callable[[FreecloudError], None]
    is_ending: Callable[[], bool]
