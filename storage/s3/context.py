"""The parts of a node that the S3 application uses. The daemon fills them in."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from storage.objects.service import Files
from storage.objects.versions import Versions
from storage.s3.public_settings import PublicBuckets
from storage.s3.request import AccessKey

CHANGE_S = 10.0
"""The time that a change waits for the index once its bytes are stored."""


@dataclass(frozen=True, slots=True)
class S3Context:
    files: Files
    versions: Versions
    find_key: Callable[[str], AccessKey | None]  # by its id, in this node's copy of the cluster state
    refresh_keys: Callable[[], Awaitable[object]]  # awaited before an unknown key is refused; must limit its own rate
    now_s: Callable[[], float]  # Unix time
    deadline: Callable[[], float]  # in trio time, for a change that starts now
    check_room: Callable[[int, str], Awaitable[None]]  # raises if this disk is full, or a bucket cannot grow so much
    report: Callable[[FreecloudError], None]  # counts a failure of the file store; its text may hold object keys
    public: PublicBuckets | None = None  # None: every request must be signed
    proxy_url: str = ""  # the origin of a reverse proxy in front of the port
    serves_unsigned: bool = True  # False: even public buckets need a key
