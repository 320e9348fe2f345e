"""What all that a session does goes by: what its client has set, the transaction under way, and the catalog it sees."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING
from weakref import WeakMethod

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from query.backend import Notice, Standing, Tell
from query.catalog.catalog import PG_TEMP, Catalog
from query.catalog.definitions import Role
from query.catalog.privileges import Need, require_all
from query.context.cursor import Cursor
from query.context.parameters import Parameters
from query.context.settings import Moment
from query.errors import SqlError
from query.execution.broken_rules import hide_values, name_table
from query.execution.connection import Connection
from query.execution.holders import Holder
from query.execution.locks import RowLocks
from query.execution.overlay import Overlay
from query.execution.plans import Place
from query.execution.portals import Reading
from query.execution.prompt import PromptTransaction
from query.execution.runner import Runner
from query.execution.sequence_calls import SequenceCalls
from query.execution.sequences import SequenceValues
from query.execution.tools import Tools
from query.execution.transaction import Transaction
from query.functions.chance import Chance
from query.parse.command_tree import Modes
from query.prepared import Prepared
from query.session.asked import Asked
from query.session.bearings import bearings
from query.session.enum_types import SessionEnums, with_labels
from query.session.read_levels import QUORUM
from query.session.roles import parameters_at_start
from query.shards.writing.involvement import sharded_tables
from query.system.references import SessionObjects
from query.types import Value

if TYPE_CHECKING:
    from query.locking.advisory.session import SessionLocks
    from query.session.sessions import Sessions
    from query.worker.asking import Statement
    from query.worker.holding import HeldRows

EPOCH_US = 946_684_800_000_000
"""The year 2000, where stored times begin, in the microseconds of Unix."""


def now_us() -> int:
    """As a stored timestamptz."""
    return time.time_ns() // 1000 - EPOCH_US


@dataclass(frozen=True, slots=True)
class Arguments:
    """What a client has given with a statement: parameters, for the query within it, and nothing else to its
    transaction if it `is_alone`."""

    types: tuple[int, ...] = ()
    values: Sequence[Value] = ()
    is_alone: bool = False


class SessionState:
    """That of one session.

    Args:
        shared: With the others of this process.
        connection: To the tables.
        database: In which it is.
        user: Who has logged in.
        number: That cancel requests name.
        options: What the client has set when it came.
    """

    def __init__(
        self,
        shared: Sessions,
        connection: Connection,
        database: int,
        user: Role,
        number: int,
        options: Mapping[str, str],
    ) -> None:
        self.shared = shared
        self.connection = connection
        self.database = database
        self.user = user.name
        self.login: int | None = user.oid  # its name may become another role's
        self.process_number = number
        self.standing = Standing.IDLE
        self.notices: list[Notice] = []
        self.statements: dict[str, Prepared] = {}
        self.cursors: dict[str, Cursor] = {}
        self.random = Chance()
        self.advisory: SessionLocks | None = None
        runner = Runner(connection.sqlite, shared.threads, shared.turns)
        overlay = Overlay(connection.sqlite)
        connection.serve(shared.access, overlay, runner)
        values = self._sequence_values()
        self.tools = Tools(shared.access, connection, overlay, runner, self._row_locks(), values, shared.short_reads)
        self.calls = SequenceCalls(values, shared.access, runner)
        self._begin_work()
        self._begin_parameters(parameters_at_start(self.catalog, user, options).over(shared.defaults))

    def _sequence_values(self) -> SequenceValues:
        return self.shared.sequences

    def _row_locks(self) -> RowLocks:
        return self.shared.locks

    def _begin_work(self) -> None:
        self.transaction: Transaction | None = None
        self.began_us = 0  # the transaction
        self.has_own = False
        """The transaction sees more than others do."""
        self.statement, self.statement_us = "", 0
        self.is_active = False
        self.is_nested = False
        """The running statement belongs to a function, a trigger or a DO block."""
        self.definers = 0
        """The number of SECURITY DEFINER functions that are running."""
        self.reading: Reading | None = None
        """The last query, whose rows may still be found."""
        self.away: Statement | None = None
        """What the worker was asked for last; it may be over."""
        self.held: HeldRows | None = None
        """What the transaction has changed, as long as the worker has it: no rows are changed here meanwhile."""
        self.came_back: Holder | None = None
        """The last transaction that has fetched many rows from there, or went there in vain: it does not go again."""
        self.committing: PromptTransaction | None = None
        """Others are about to agree to it, and the client waits for that."""
        self.waits: tuple[Tell, PromptTransaction] | None = None
        """Another transaction has rows that a statement wants."""
        self.untold: FreecloudError | None = None
        """Why they have not agreed, or it has not got them; the client is to be told by `execute`."""

    def _begin_parameters(self, parameters: Parameters) -> None:
        self.parameters = self.before = parameters
        """Those of now, and those before the transaction."""
        self.before_alone: Parameters | None = None
        """Those before what was set outside of a transaction block, until that series of statements ends."""
        self.last_begun: tuple[Parameters, Modes, Parameters] | None = None
        """How the last transaction block began, and what came of that: most begin like the one before."""
        self._objects = SessionObjects(WeakMethod(self._present), SessionEnums(self))
        self.bearings = self._other_bearings = bearings(
            parameters, self._objects, self.shared.limits.idle_transaction_s
        )
        self._known_place: Place | None = None  # the last one
        self._place_in: Catalog | None = None  # for which it is known, as long as nothing was set
        self.follow_parameters()

    # --- what was set -----------------------------------------------------------------------------------------

    def set(self, parameters: Parameters) -> None:
        """Have these from now on."""
        if parameters is not self.parameters:
            self.parameters = parameters
            self.follow_parameters()

    def follow_parameters(self) -> None:
        """Something was set: all that goes by it is another."""
        # A transaction has parameters of its own, and most of them leave those of before when they end.
        self.bearings, self._other_bearings = self._other_bearings, self.bearings
        if self.bearings.parameters is not self.parameters:
            self.bearings = bearings(self.parameters, self._objects, self.shared.limits.idle_transaction_s)
        self.settings = self.bearings.settings
        self._place_in = None
        runner = self.tools.runner
        runner.timeout_s, runner.lock_limit_s = self.bearings.limit_s, self.bearings.lock_limit_s

    # --- what a statement is understood in --------------------------------------------------------------------

    @property
    def catalog(self) -> Catalog:
        """As the transaction has it, or as it is now."""
        if self.transaction is not None:
            return self.transaction.catalog
        return self.tools.temporary.over(self.stored_catalog())

    def stored_catalog(self) -> Catalog:
        """All nodes', as it is now."""
        return self.shared.catalogs.read(self.connection.sqlite)

    def known_catalog(self) -> Catalog:
        """All nodes', as far as is known: whether it is the newest is asked behind the statement that goes by it."""
        is_newest_seen = self.transaction is None or self.transaction.isolation == "read committed"
        known = self.shared.catalogs.newest if is_newest_seen else None
        return known or self.stored_catalog()

    def learn_definitions(self) -> bool:
        """Have the transaction know what others have defined since its last statement; returns whether that is news.

        Raises:
            SqlError: As `Transaction.know`.
        """
        transaction, is_reading = self.transaction, self.reading is not None and not self.reading.is_over
        if transaction is None or transaction.has_snapshot or self.held is not None or is_reading:
            return False
        if (newest := self.stored_catalog()).version <= transaction.stored.version:
            return False
        transaction.know(newest)
        return True

    def place(self, catalog: Catalog) -> Place:
        """Where statements are understood now; the same object for as long as it is equal."""
        if catalog is self._place_in and self._known_place is not None:
            return self._known_place
        role, login = catalog.role(self.bearings.role), catalog.role(self.user)
        if role is None or (login is not None and self.login not in (None, login.oid)):
            raise SqlError("28000", "the current role has been dropped")
        has_own = catalog.schema(self.database, PG_TEMP) is not None
        path = self.bearings.search_path
        place = Place(self.database, role, (PG_TEMP, *path) if has_own else path, self.settings)
        if self._known_place is None or place != self._known_place:
            self._known_place = place
        self._place_in = catalog
        return self._known_place

    def require(self, transaction: Transaction, needs: Collection[Need]) -> None:
        """Raise 42501 unless a statement may do all this by now; what was dropped since keeps what was granted."""
        seen, newest = transaction.catalog, transaction.granted or transaction.catalog
        require_all(newest, self.place(newest).role, needs)
        if newest is not seen:
            require_all(seen, self.place(seen).role, [need for need in needs if newest.find(need[0]) is None])

    def fit_for_client(self, error: SqlError, catalog: Catalog) -> None:
        """Have an error say whose rule was broken, and show nothing that this session may not read."""
        hide_values(error, catalog, self.database, self.bearings.role, self.user)
        name_table(error, catalog, self.database)
        error.detail = error.why = with_labels(error.detail, self.settings)

    def is_leased(self) -> bool:
        """Whether this node's copy is as new as can be; behind what was computed from it, that is to be asked again."""
        return self.bearings.read_level != QUORUM and self.shared.access.is_newest()

    def moment(self, statement_us: int) -> Moment:
        """What functions are told of a statement that began then."""
        user, database = self.bearings.role, getattr(self.catalog.find(self.database), "name", "")
        settings, path = self.settings.within(self.began_us), self.bearings.search_path
        return Moment(settings, self.began_us, statement_us, user, database, path, self.random, Asked(self))

    def _present(self) -> Moment:
        """For names that are asked for outside of a statement: a result is written, a parameter is read."""
        return self.moment(0)

    # --- the transaction --------------------------------------------------------------------------------------

    def own_transaction(self) -> Transaction:
        """The transaction that a statement belongs to."""
        if self.transaction is None:
            self.transaction = self.new_transaction(self.known_catalog())
        return self.transaction

    def new_transaction(self, known: Catalog | None = None) -> PromptTransaction:
        """One that begins with the statement that is executed."""
        self.began_us, self.has_own = self.statement_us, False
        catalog = known or self.shared.catalogs.newest or self.stored_catalog()
        made = PromptTransaction(self.tools, catalog, self.bearings.isolation, self.bearings.is_read_only)
        if self.advisory:
            self.advisory.join(made.holder)
        return made

    def begun(self) -> Transaction:
        """The transaction that a command belongs to, which begins in it as a statement does."""
        began_us = now_us()
        transaction = self.own_transaction()
        transaction.begin_statement(self.stored_catalog())
        if sharded_tables(transaction.catalog):
            transaction.registration.begin()
        self.connection.begin(partial(self.moment, began_us))
        return transaction
