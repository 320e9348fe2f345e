import sys
from pathlib import Path

from django.http import HttpRequest, HttpResponse, JsonResponse
from django.urls import path
from redis import Redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from .models import Entry

redis = Redis("redis", decode_responses=True, socket_timeout=5, retry=Retry(NoBackoff(), 0))


def rows(request: HttpRequest, key: int | None = None) -> HttpResponse:
    entries = Entry.objects.all() if key is None else Entry.objects.filter(key=key)
    if request.method == "GET":
        return JsonResponse(list(entries.values_list("key", "value")), safe=False)
    if request.method == "POST":
        Entry.objects.create(key=key, value=request.body.decode())
    else:
        entries.delete()
    return HttpResponse()


def fields(request: HttpRequest, key: int | None = None) -> HttpResponse:
    if request.method == "GET":
        found = redis.hgetall("entries") if key is None else {key: redis.hget("entries", key)}
        return JsonResponse([(int(each), value) for each, value in found.items() if value is not None], safe=False)
    if request.method == "POST":
        redis.hset("entries", key, request.body)
    else:
        redis.hdel("entries", key)
    return HttpResponse()


def handler500(request: HttpRequest) -> HttpResponse:
    """Put the cause into the response, where the benchmark records it."""
    return HttpResponse(repr(sys.exception()), status=500, content_type="text/plain")


urlpatterns = [
    path("version", lambda request: HttpResponse(Path("VERSION").read_text())),
    path("rows/", rows),
    path("rows/<int:key>", rows),
    path("fields/", fields),
    path("fields/<int:key>", fields),
]
