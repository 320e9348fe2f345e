"""Requests that need no access key: CORS preflights, reads of public buckets by path, and websites."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from urllib.parse import quote

from storage.index.index_entries import StoredObject
from storage.objects.objects import Emit
from storage.objects.withheld import is_withheld
from storage.s3 import cors
from storage.s3.context import S3Context
from storage.s3.errors import S3Error, access_denied
from storage.s3.objects import object_response
from storage.s3.public_settings import ERROR_PAGE, INDEX_PAGE, PublicBuckets, WebAccess
from storage.s3.request import RequestHead
from storage.s3.responses import ContentResponse, Response
from storage.s3.unsupported import SUBRESOURCES

NO_STORE = "no-store"

_NEED_A_KEY = SUBRESOURCES | {"versionId", "partNumber"}
_SIGNING = frozenset(("X-Amz-Algorithm", "X-Amz-Credential", "X-Amz-Signature", "AWSAccessKeyId"))


def takes(public: PublicBuckets, head: RequestHead) -> bool:
    """Check whether a request is answered here even if it is signed."""
    return head.method == "OPTIONS" or bool(public.bucket_at(head.headers.get("host", "")))


async def answer(context: S3Context, public: PublicBuckets, head: RequestHead) -> Response:
    """Answer a request without checking a signature. A missing bucket is refused exactly like a private one."""
    if site := public.bucket_at(head.headers.get("host", "")):
        has_slash = head.key or head.raw_path.count(b"/") > 1
        head = replace(head, bucket=site, key=f"{head.bucket}/{head.key}" if has_slash else head.bucket)
        _check_site_request(head)
    elif head.method != "OPTIONS":
        _check_path_request(head)
    await public.refresh(head.bucket)
    access = public.access(head.bucket)
    if head.method == "OPTIONS":
        return cors.preflight(access.cors, head)
    if not access.is_public:
        raise access_denied("the request is not signed, and the bucket is not public")
    reader = _Reader(context, public, head, access)
    return await (reader.page() if site and access.is_website else reader.sandboxed_object())


def _check_site_request(head: RequestHead) -> None:
    """Refuse S3 calls on a bucket's own host. A presigned URL would put another bucket's content into that origin."""
    if head.headers.get("authorization", "").startswith("AWS") or not _SIGNING.isdisjoint(head.query):
        message = (
            "This host serves a public bucket. Send signed requests to the S3 endpoint, with path-style addressing."
        )
        raise S3Error(400, "InvalidRequest", message)
    if head.method not in ("GET", "HEAD", "OPTIONS"):
        raise S3Error(405, "MethodNotAllowed", "This host serves only GET and HEAD.", headers={"allow": "GET, HEAD"})


def _check_path_request(head: RequestHead) -> None:
    """Allow only the current content of an object. Other parameters, such as `?v=2`, are ignored."""
    if head.method not in ("GET", "HEAD") or not head.key:
        raise access_denied("the request is not signed")
    if any(name in _NEED_A_KEY or name.startswith("response-") for name in head.query):
        raise access_denied("a request with these parameters must be signed")


class _Reader:
    """Serves one unauthenticated request for an object or website page in a public bucket.

    `head` has the bucket and the object key, even if the client named the bucket in the Host header.
    """

    def __init__(self, context: S3Context, public: PublicBuckets, head: RequestHead, access: WebAccess) -> None:
        self._context = context
        self._public = public
        self._head = head
        self._access = access

    async def sandboxed_object(self) -> Response:
        if not self._head.key:
            raise access_denied("a public bucket cannot be listed")
        if (stored := await self._find_public(self._head.key)) is None:
            raise self._no_such_key()
        return await self._content(stored)

    async def page(self) -> Response:
        """Serve a website. Redirects and the error page are not cached, because no purge would cover them."""
        path = self._head.key
        is_folder = not path or path.endswith("/")
        if (stored := await self._find_public(path + INDEX_PAGE if is_folder else path)) is not None:
            response = await self._content(stored)
        elif not is_folder and await self._find_public(f"{path}/{INDEX_PAGE}") is not None:
            return self._redirect_to_folder()
        elif (stored := await self._find_public(ERROR_PAGE)) is not None:
            response = object_response(self._context, replace(self._head, headers={}), stored, public=True)
            response.status = 404
            response.headers = _without(response.headers, "etag", "last-modified", "accept-ranges", "expires")
            response.headers["cache-control"] = NO_STORE
        else:
            raise self._no_such_key()
        del response.headers["content-security-policy"]  # the origin is the bucket's own, so its scripts may run
        return response

    async def _find_public(self, key: str) -> StoredObject | None:
        """Find an object. One that may hold secrets is reported exactly like a missing one."""
        stored = self._find(key)
        if stored is None or await is_withheld(self._context.files, self._head.bucket, stored):
            return None
        return stored

    def _find(self, key: str) -> StoredObject | None:
        files = self._context.files
        return files.known(files.bucket(self._head.bucket), key)

    def _no_such_key(self) -> S3Error:
        return S3Error(404, "NoSuchKey", "The specified key does not exist.", {"Key": self._head.key})

    def _redirect_to_folder(self) -> Response:
        """Redirect to a relative URL, which is right behind any proxy and cannot lead to another host."""
        location = f"./{quote(self._head.key.rpartition('/')[2], safe='')}/"
        if query := self._head.raw_query:
            location += "?" + quote(query, safe="%/?:@!$&'()*+,;=")
        return Response(302, {"location": location, "cache-control": NO_STORE})

    async def _content(self, stored: StoredObject) -> Response:
        response = object_response(self._context, self._head, stored, public=True)
        cache_s = self._access.cache_s
        if "expires" not in response.headers:
            # Browsers cannot be purged, so they revalidate each time.
            default = f"public, max-age=0, s-maxage={cache_s}" if cache_s else "no-cache"
            response.headers.setdefault("cache-control", default)
        if not isinstance(response, ContentResponse) or self._head.method == "HEAD" or not stored.content.size_bytes:
            await self._forbid_caching_if_stale(response, stored)
            return response
        read = response.read

        async def read_and_check(emit: Emit) -> None:
            async def check_and_emit(data: bytes | memoryview) -> None:
                if not response.started:  # the first chunk may have taken longer than a purge is delayed
                    await self._forbid_caching_if_stale(response, stored)
                await emit(data)

            await read(check_and_emit)

        response.read = read_and_check
        return response

    async def _forbid_caching_if_stale(self, response: Response, stored: StoredObject) -> None:
        """Keep a response out of caches if its purge may already have been sent."""
        bucket = self._head.bucket
        is_recent = await self._public.refresh(bucket)
        if not (is_recent and self._public.access(bucket) == self._access and self._find(stored.key) == stored):
            response.headers["cache-control"] = NO_STORE


def _without(headers: Mapping[str, str], *names: str) -> dict[str, str]:
    return {name: value for name, value in headers.items() if name not in names}
