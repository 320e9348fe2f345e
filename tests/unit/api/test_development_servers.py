"""The responses that a deploy takes for those of a development server."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from daemon.deploys.steps.development_servers import development_warning


def warning(body: str) -> str:
    return development_warning("shop", [SimpleNamespace(body=b"hello"), SimpleNamespace(body=body.encode())])


@pytest.mark.parametrize(
    ("body", "name"),
    [
        ('<div id="djDebug" class="djdt-hidden">', "a debug toolbar"),
        ('<script type="module" src="/@vite/client"></script>', "Vite's development server"),
        ('<script src="/_next/static/chunks/webpack.js?v=1" async="">', "the development server of Next.js"),
        ('<script defer src="/static/js/bundle.js">', "webpack's development server"),
    ],
)
def test_a_development_server_is_named(body: str, name: str) -> None:
    assert warning(body).startswith(f"shop serves {name}")


@pytest.mark.parametrize(
    "body",
    [
        "<title>Not Found</title><p>The requested resource was not found on this server.</p>",
        '<script type="module" src="/assets/index-B2x9.js"></script>',
        '<script src="/_next/static/chunks/webpack-4f2a.js" async="">',
        "<p>Our post on /@vite/client and DEBUG = True</p>",
    ],
)
def test_a_production_page_gets_no_warning(body: str) -> None:
    assert warning(body) == ""
