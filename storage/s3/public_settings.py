"""The settings that open a bucket to browsers, and the interface through which the S3 application gets them."""

from __future__ import annotations

from typing import Protocol

from mesh.dataclass import dataclass
from storage.s3.cors_rules import CorsRule

INDEX_PAGE = "index.html"
ERROR_PAGE = "404.html"


@dataclass(frozen=True, slots=True)
class WebAccess:
    is_public: bool = False
    is_website: bool = False
    cache_s: int = 0  # for shared caches, if the object has no Cache-Control; 0: they must revalidate
    cors: tuple[CorsRule, ...] = ()


PRIVATE = WebAccess()


class PublicBuckets(Protocol):
    """The interface to buckets' public-access and CORS settings, from this node's copy of the cluster state."""

    def access(self, bucket: str) -> WebAccess:
        """Return a bucket's settings. A bucket that does not exist is private."""

    def bucket_at(self, host: str) -> str:
        """Return the public bucket that is served at the root of this Host header, or ""."""

    def check_keys(self) -> None:
        """Raise NoQuorumError if the last `refresh` may have missed that a key was revoked."""

    async def refresh(self, bucket: str = "") -> bool:
        """Bring the settings, and a bucket that has any, up to date, asking each leader at most once a second.

        Returns:
            Whether they are recent enough for a cache to store a response that is sent now.
        """

    async def set_cors(self, bucket: str, rules: tuple[CorsRule, ...], *, deadline: float) -> None:
        """Replace a bucket's CORS rules."""

    async def read_access(self, bucket: str) -> WebAccess:
        """Return a bucket's settings, including every change that was acknowledged before this call."""
