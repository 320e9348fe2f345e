"""The S3 application: it parses a request, authenticates and authorizes it, and runs its operation."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from urllib.parse import unquote_to_bytes

from mesh.errors import FreecloudError, MissingError, UnavailableError
from mesh.http.asgi import Receive, Scope, Send
from mesh.http.messages import BROKEN_OFF, HttpRefused, PeerGone
from storage.s3 import buckets, copy, cors, forms, listing, multipart, objects, public
from storage.s3.context import S3Context
from storage.s3.errors import S3Error, access_denied, not_implemented, s3_error
from storage.s3.operation import Operation, S3Request, Target
from storage.s3.request import AccessKey, RequestHead
from storage.s3.responses import ErrorResponse, Response, expected_error
from storage.s3.signature import authenticate, authenticate_form
from storage.s3.unsupported import ENCRYPTED, refuse_unsupported_headers, subresource_of

OPERATIONS: tuple[Operation, ...] = (
    *objects.OPERATIONS,
    *copy.OPERATIONS,
    *buckets.OPERATIONS,
    *listing.OPERATIONS,
    *multipart.OPERATIONS,
    *cors.OPERATIONS,
)

SCOPE_OPERATION = "freecloud.s3.operation"
"""In the ASGI scope: the name of the operation, once the request is authenticated."""

SCOPE_ERROR = "freecloud.s3.error"
"""In the ASGI scope: the S3Error with which the request failed."""


_TABLE = {(each.method, each.target, each.subresource, each.copies): each for each in OPERATIONS}


class S3App:
    """The ASGI application that serves the S3 API over HTTP, with path-style URLs (/BUCKET/KEY)."""

    def __init__(self, context: S3Context) -> None:
        self._context = context

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        head = response = None
        try:
            head = head_of(scope)
            response = await self._answer(head, scope, receive)
            await self._send(head, response, send)
        except (S3Error, FreecloudError, ExceptionGroup) as raised:
            failure = expected_error(raised)
            if isinstance(failure, HttpRefused):  # the HTTP server answers, and closes the connection
                raise failure from None
            if isinstance(failure, FreecloudError):
                self._context.report(failure)
            error = scope[SCOPE_ERROR] = s3_error(failure)
            if response is not None and response.started:
                scope[BROKEN_OFF] = True
            else:
                await self._send(head, ErrorResponse(error), send)

    async def _send(self, head: RequestHead | None, response: Response, send: Send) -> None:
        if head is not None and self._context.public is not None:
            cors.add_headers(self._context.public, head, response)
        await response.send(send, head_only=head is not None and head.method == "HEAD")

    async def _answer(self, head: RequestHead, scope: Scope, receive: Receive) -> Response:
        context = self._context
        if context.public is not None:
            await context.public.refresh()
        published = context.public if context.serves_unsigned else None
        if published is not None and public.takes(published, head):
            return await public.answer(context, published, head)
        if forms.is_form(head):
            return await self._answer_form(head, scope, receive)
        signed = await self._authenticate(lambda: authenticate(head, context.find_key, context.now_s()))
        if signed is None:
            if published is None:
                raise access_denied("the request is not signed")
            return await public.answer(context, published, head)
        head, key = signed.head, signed.key
        self._check_key(head, key)
        operation = _operation_of(head)
        scope[SCOPE_OPERATION] = operation.name
        if operation.writes:
            _check_writable(key)
        await refuse_unsupported_headers(context, head)
        if operation.adds:
            await context.check_room(0, head.bucket)
        response = await _run(operation, S3Request(context, signed, _raw_body(receive), self._origin(head, scope)))
        if head.key and head.method != "DELETE":
            response.headers.update(ENCRYPTED)
        return response

    async def _answer_form(self, head: RequestHead, scope: Scope, receive: Receive) -> Response:
        form = forms.Form(head, _raw_body(receive))
        fields = await form.read_fields()
        key = await self._authenticate(lambda: authenticate_form(fields, self._context.find_key))
        self._check_key(head, key)
        scope[SCOPE_OPERATION] = forms.OPERATION
        _check_writable(key)
        return await forms.post_object(self._context, form, key, self._origin(head, scope))

    def _origin(self, head: RequestHead, scope: Scope) -> str:
        """Return the scheme and host that the client used. A reverse proxy passes on the host, but may end TLS."""
        host, proxy_url = head.headers.get("host", ""), self._context.proxy_url
        if proxy_url and proxy_url.partition("://")[2] in (host.lower(), host.lower().removesuffix(":443")):
            return proxy_url
        return f"{scope['scheme']}://{host}" if host else proxy_url

    def _check_key(self, head: RequestHead, key: AccessKey) -> None:
        if self._context.public is not None:
            self._context.public.check_keys()
        self._refuse_bucket_in_host(head, key)
        if head.bucket and not key.covers(head.bucket):
            raise access_denied("the access key is not valid for this bucket")

    def _refuse_bucket_in_host(self, head: RequestHead, key: AccessKey) -> None:
        """Refuse the virtual-hosted style, the default of many SDKs: its object key would be taken for a bucket."""
        label, _, domain = head.headers.get("host", "").partition(".")
        if domain.partition(":")[0] == "localhost" and key.covers(label):
            with suppress(MissingError, UnavailableError):
                self._context.files.bucket(label)
                message = "The bucket must be in the path, not in the host name. Turn on path-style addressing."
                raise S3Error(400, "InvalidRequest", message)

    async def _authenticate[T](self, verify: Callable[[], T]) -> T:
        try:
            return verify()
        except S3Error as error:
            if error.code != "InvalidAccessKeyId":
                raise
        await self._context.refresh_keys()  # the key may have been created a moment ago, through another node
        return verify()


async def _run(operation: Operation, request: S3Request) -> Response:
    """Run an operation, and mark a response that comes from a stale index.

    Such an index cannot show that an object is absent. S3 clients act on a 404, for example by taking the name for a
    new file, so they get a 503 instead.
    """
    try:
        response = await operation.handler(request)
    except (S3Error, MissingError) as error:
        if request.stale_s and s3_error(error).code in ("NoSuchKey", "NoSuchVersion", "NoSuchBucket"):
            message = "This node has no quorum, so it cannot tell whether the object exists. Try another node."
            raise S3Error(503, "ServiceUnavailable", message) from error
        raise
    if request.stale_s:
        response.headers["freecloud-no-quorum-for"] = f"{request.stale_s:.1f}"
    return response


def _check_writable(key: AccessKey) -> None:
    if key.read_only:
        raise access_denied("the access key is read-only")


def _operation_of(head: RequestHead) -> Operation:
    target = Target.OBJECT if head.key else Target.BUCKET if head.bucket else Target.SERVICE
    subresource = subresource_of(head.query) if head.query else ""
    copies = head.method == "PUT" and "x-amz-copy-source" in head.headers
    operation = _TABLE.get((head.method, target, subresource, copies))
    if operation is None:
        parameter = f" with ?{subresource[:100]}" if subresource else ""
        raise not_implemented(f"{head.method} on the {target.value}{parameter}")
    return operation


def head_of(scope: Scope) -> RequestHead:
    """Parse the head of a request. The path is not normalized: `//` and `..` are parts of a key like any other."""
    headers: dict[str, str] = {}
    for raw_name, raw_value in scope["headers"]:
        name, value = raw_name.decode("latin-1"), raw_value.decode("latin-1")
        headers[name] = f"{headers[name]},{value}" if name in headers else value
    raw_path, raw_query = scope["raw_path"], scope["query_string"]
    bucket, _, key = raw_path[1:].partition(b"/")
    if key and not bucket:
        raise S3Error(400, "InvalidURI", "The path must start with the name of a bucket.")
    query = {}
    for parameter in raw_query.replace(b"+", b" ").split(b"&"):
        if parameter:
            raw_name, _, raw_value = parameter.partition(b"=")
            query[_decoded(raw_name)] = _decoded(raw_value)
    return RequestHead(scope["method"], raw_path, raw_query, headers, query, _decoded(bucket), _decoded(key))


def _decoded(escaped: bytes) -> str:
    try:
        return unquote_to_bytes(escaped).decode()
    except UnicodeDecodeError:
        raise S3Error(400, "InvalidURI", "The URL is not valid UTF-8.") from None


async def _raw_body(receive: Receive) -> AsyncIterator[bytes]:
    """Yield the body as it arrives. The server sends `100 Continue` only when the first piece is asked for."""
    while True:
        message = await receive()
        if message["type"] != "http.request":
            raise PeerGone("the client disconnected during its request")
        if data := message.get("body"):
            yield data
        if not message.get("more_body"):
            return
