"""The components of a trusted node that all features share."""

from __future__ import annotations

from collections.abc import Callable

from consensus.ledger.ledger import Ledger
from daemon.base.changes import ChangeSignal
from daemon.base.tasks import BackgroundTasks
from daemon.cluster.leaders_clock import LeadersClock
from daemon.cluster.views import MemberViews
from daemon.config.config import Config
from daemon.config.home import Home
from daemon.config.tls import ApiTls
from daemon.documents.nodes import NodeState
from daemon.documents.status import Addresses
from daemon.local.events import EventLog
from daemon.local.headroom import Headroom
from daemon.local.refusals import Refusals
from daemon.secrets.keys import KeyHolder
from daemon.secrets.unlocked import UnlockedKey
from mesh.dataclass import dataclass
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.security.identity import Identity


@dataclass(frozen=True, slots=True)
class NodeCore:
    """The components that all of a node's features share: settings, identity, links, cluster state, events and tasks.

    Features (such as backups or alerts) and stores are not in it; code that needs one takes it as a separate argument.
    """

    config: Config
    home: Home
    identity: Identity
    addresses: Addresses
    api_tls: ApiTls
    peers: Peers
    views: MemberViews
    ledger: Ledger
    leaders_clock: LeadersClock
    keys: KeyHolder
    vault_key: UnlockedKey
    headroom: Headroom
    events: EventLog
    refusals: Refusals
    change_signal: ChangeSignal
    tasks: BackgroundTasks
    is_ending: Callable[[], bool]
    started_at: float  # on trio's clock
    untrusted_state: Callable[[NodeId], NodeState]  # the state of an untrusted node that has sent no report
