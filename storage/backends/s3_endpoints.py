"""Strips the bucket's name from an S3 endpoint URL, which users often copy from a dashboard with the name included.

Requests add the name to the path, so such an endpoint would put every object below BUCKET/BUCKET/. Only newly entered
settings are corrected. Saved settings have already been tested, and their objects must stay where they are.
"""

from __future__ import annotations

import re
import ssl
from collections.abc import Mapping
from urllib.parse import urlsplit

from storage.backends.base import LISTING, BackendError
from storage.backends.s3 import S3Backend

REQUEST_S = 20.0

_SERVICE_HOST = re.compile(
    r"s3([.-][a-z0-9.-]+)?\.(amazonaws\.com|backblazeb2\.com|wasabisys\.com|scw\.cloud)|storage\.googleapis\.com"
    r"|[a-z0-9-]+\.(digitaloceanspaces\.com|linodeobjects\.com|(eu\.)?r2\.cloudflarestorage\.com)"
)
"""Services that give each bucket a subdomain. The parent of any other host may belong to someone else."""


def service_endpoint(
    settings: Mapping[str, str], credential: Mapping[str, str], prefix: str, tls: ssl.SSLContext | None = None
) -> str:
    """Return the endpoint without the bucket's name.

    A service may really be at a path that ends in that name, so a listing of `prefix` decides.
    """

    def can_list(endpoint: str) -> bool:
        with S3Backend({**settings, "endpoint": endpoint}, credential, REQUEST_S, tls) as backend:
            try:
                backend.page(LISTING, prefix, "")
            except BackendError:  # if both endpoints fail, the caller's first request reports the cause
                return False
        return True

    typed, bucket = settings["endpoint"], settings["bucket"]
    parts = urlsplit(typed)
    if parts.netloc.startswith(f"{bucket}.") and _SERVICE_HOST.fullmatch(host := parts.netloc[len(bucket) + 1 :]):
        return parts._replace(netloc=host).geturl()
    if not parts.path.endswith(f"/{bucket}"):
        return typed
    shorter = typed.removesuffix(f"/{bucket}")
    return shorter if can_list(shorter) or not can_list(typed) else typed
