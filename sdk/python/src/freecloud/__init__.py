"""The Python client of freecloud. `connect` returns a synchronous client, and `connect_async` an asynchronous one."""

from freecloud._async.client import AsyncClient
from freecloud._async.database import AsyncRows
from freecloud._async.storage import AsyncDownload
from freecloud._async.streams import AsyncEvents, AsyncLogs
from freecloud._sync.client import Client
from freecloud._sync.database import Rows
from freecloud._sync.storage import Download
from freecloud._sync.streams import Events, Logs
from freecloud.errors import (
    ConflictError,
    DeployError,
    FailedError,
    FreecloudError,
    LimitError,
    MissingError,
    OutcomeUnknownError,
    PinError,
    ProtocolError,
    RefusedError,
    SqlError,
    StreamCutError,
    TokenError,
    UnavailableError,
    UnreachableError,
    UsageError,
)
from freecloud.results import Result, Row
from freecloud.values import Interval, Json

connect = Client
connect_async = AsyncClient

__all__ = [
    "AsyncClient", "AsyncDownload", "AsyncEvents", "AsyncLogs", "AsyncRows", "Client", "ConflictError", "DeployError",
    "Download", "Events", "FailedError", "FreecloudError", "Interval", "Json", "LimitError", "Logs", "MissingError",
    "OutcomeUnknownError", "PinError", "ProtocolError", "RefusedError", "Result", "Row", "Rows", "SqlError",
    "StreamCutError", "TokenError", "UnavailableError", "UnreachableError", "UsageError", "connect", "connect_async",
]  # fmt: skip
