"""GetBucketCors, PutBucketCors and DeleteBucketCors, preflights, and the CORS headers of other responses."""

from __future__ import annotations

import re
from collections.abc import Sequence
from xml.etree.ElementTree import Element

from mesh.errors import UnavailableError
from storage.s3.cors_rules import CorsRule, cors_headers
from storage.s3.errors import S3Error, not_implemented
from storage.s3.operation import Operation, S3Request, Target
from storage.s3.public_settings import PublicBuckets
from storage.s3.request import RequestHead
from storage.s3.responses import Response, XmlResponse
from storage.s3.xml_text import Children, malformed

XML_BYTES_MAX = 64 * 1024
RULES_MAX = 100

TEXT_CHARS_MAX = 16 * 1024
"""The sum of all values, which keeps a bucket's settings within the size of a secret."""

METHODS = ("GET", "PUT", "POST", "DELETE", "HEAD")
VARY = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method"

_ELEMENTS = ("ID", "AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader", "MaxAgeSeconds")
_TOKEN = re.compile(r"[0-9A-Za-z!#$%&'*+.^_`|~-]+")
_ORIGIN = re.compile(r"[A-Za-z0-9*._:/+\[\]-]+")
_ID = re.compile(r"[ -~]{0,255}")


def add_headers(public: PublicBuckets, head: RequestHead, response: Response) -> None:
    """Add the CORS headers of the request's bucket, if it has rules."""
    if head.method == "OPTIONS":
        return
    try:
        rules = public.access(public.bucket_at(head.headers.get("host", "")) or head.bucket).cors
    except UnavailableError:  # without its index, the bucket that the rules belong to is unknown
        return
    if rules:
        response.headers["vary"] = VARY  # also without an Origin, or a cache would give this response to a script
        if origin := head.headers.get("origin"):
            method = head.headers.get("access-control-request-method", head.method)
            response.headers.update(cors_headers(rules, origin, method))


def preflight(rules: Sequence[CorsRule], head: RequestHead) -> Response:
    origin, method = head.headers.get("origin"), head.headers.get("access-control-request-method")
    if not origin or not method:
        raise S3Error(400, "BadRequest", "A preflight needs the headers Origin and Access-Control-Request-Method.")
    asked = head.headers.get("access-control-request-headers", "").lower().replace(",", " ").split()
    if not (headers := cors_headers(rules, origin, method, asked)):
        raise S3Error(403, "AccessForbidden", "No CORS rule of the bucket allows this origin, method and headers.")
    return Response(200, {**headers, "vary": VARY})


def parse_rules(document: Element) -> tuple[CorsRule, ...]:
    """Read a CORSConfiguration. Raises S3Error if it is invalid."""
    if not 1 <= len(document) <= RULES_MAX or any(each.tag != "CORSRule" for each in document):
        raise malformed(f"a CORS configuration has 1 to {RULES_MAX} CORSRule elements")
    if sum(len((each.text or "").strip()) for each in document.iter()) > TEXT_CHARS_MAX:
        raise _invalid(f"its values have more than {TEXT_CHARS_MAX} characters in all")
    return tuple(map(_rule, document))


def _rule(element: Element) -> CorsRule:
    values: dict[str, list[str]] = {name: [] for name in _ELEMENTS}
    for child in element:
        if child.tag not in values or len(child):
            raise malformed(f"a CORSRule may have only {', '.join(_ELEMENTS)}")
        values[child.tag].append((child.text or "").strip())
    ids, origins, methods, headers, exposed, ages = (tuple(values[name]) for name in _ELEMENTS)
    if not origins or not methods or len(ids) > 1 or len(ages) > 1:
        raise malformed("a CORSRule needs an AllowedOrigin and an AllowedMethod, and has one ID and age at most")
    if ages and not re.fullmatch(r"[0-9]{1,9}", ages[0]):
        raise malformed("MaxAgeSeconds must be a whole number")
    if ids and not _ID.fullmatch(ids[0]):
        raise _invalid("an ID has at most 255 printable ASCII characters")
    for method in methods:
        if method not in METHODS:
            raise _invalid(f"the method {method[:20]!r} is not one of {', '.join(METHODS)}")
    for origin in origins:
        if not _ORIGIN.fullmatch(origin) or origin.count("*") > 1 or "/" in origin.replace("://", ""):
            raise _invalid(f"{origin[:100]!r} is not an origin, such as https://example.com, with at most one *")
    for name in headers + exposed:
        if not _TOKEN.fullmatch(name) or name.count("*") > 1:
            raise _invalid(f"{name[:100]!r} is not the name of a header, with at most one *")
    return CorsRule(origins, methods, headers, exposed, int(ages[0]) if ages else None, ids[0] if ids else None)


def _invalid(why: str) -> S3Error:
    return S3Error(400, "InvalidRequest", f"The CORS configuration is not valid: {why}.")


def _elements_of(rule: CorsRule) -> Children:
    return [
        ("ID", rule.rule_id),
        *(("AllowedOrigin", each) for each in rule.origins),
        *(("AllowedMethod", each) for each in rule.methods),
        *(("AllowedHeader", each) for each in rule.headers),
        *(("ExposeHeader", each) for each in rule.exposed),
        ("MaxAgeSeconds", rule.max_age_s),
    ]


def _settings_of(request: S3Request) -> PublicBuckets:
    if request.context.public is None:
        raise not_implemented("CORS")
    return request.context.public


async def get_bucket_cors(request: S3Request) -> Response:
    if not (rules := (await _settings_of(request).read_access(request.bucket)).cors):
        details = {"BucketName": request.bucket}
        raise S3Error(404, "NoSuchCORSConfiguration", "The bucket has no CORS configuration.", details)
    return XmlResponse("CORSConfiguration", [("CORSRule", _elements_of(rule)) for rule in rules])


async def put_bucket_cors(request: S3Request) -> Response:
    rules = parse_rules(await request.xml("CORSConfiguration", XML_BYTES_MAX))
    await _settings_of(request).set_cors(request.bucket, rules, deadline=request.context.deadline())
    return Response(200)


async def delete_bucket_cors(request: S3Request) -> Response:
    await _settings_of(request).set_cors(request.bucket, (), deadline=request.context.deadline())
    return Response(204)


OPERATIONS = (
    Operation("GET", Target.BUCKET, "cors", get_bucket_cors),
    Operation("PUT", Target.BUCKET, "cors", put_bucket_cors, writes=True),
    Operation("DELETE", Target.BUCKET, "cors", delete_bucket_cors, writes=True),
)
