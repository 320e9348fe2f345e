"""Serves a Django, a Werkzeug and a Starlette app in debug mode, at /django/, / and /starlette/. Prints the port."""

import asyncio
from http import HTTPStatus

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.urls import path
from starlette.applications import Starlette
from starlette.routing import Route
from werkzeug.debug import DebuggedApplication
from werkzeug.serving import make_server


def fail(*_):
    raise ValueError("hunter2")


def starlette_app(environ, start_response):
    headers = [(b"accept", environ["HTTP_ACCEPT"].encode())]
    scope, sent = {"type": "http", "method": "GET", "path": "/", "headers": headers}, []

    async def send(message):
        sent.append(message)

    try:
        asyncio.run(Starlette(debug=True, routes=[Route("/", fail)])(scope, None, send))
    except ValueError:  # it raises the error again after its response
        status = HTTPStatus(sent[0]["status"])
        start_response(f"{status.value} {status.phrase}", [(k.decode(), v.decode()) for k, v in sent[0]["headers"]])
    return [sent[1]["body"]]


if __name__ == "__main__":
    middleware = ["middleware.gzip.GZip", "middleware.common.Common", "middleware.csrf.CsrfView"]
    settings.configure(
        DEBUG=True,
        SECRET_KEY="x",
        ALLOWED_HOSTS=["shop.localhost"],
        ROOT_URLCONF=__name__,
        MIDDLEWARE=[f"django.{each}Middleware" for each in middleware],
    )
    urlpatterns = [path("django/fail", fail)]
    apps = {"django": get_wsgi_application(), "starlette": starlette_app}
    debugged = DebuggedApplication(fail, evalex=True)

    def app(environ, start_response):
        return apps.get(environ["PATH_INFO"].split("/")[1], debugged)(environ, start_response)

    server = make_server("127.0.0.1", 0, app, threaded=True)
    print(server.server_port, flush=True)
    server.serve_forever()
