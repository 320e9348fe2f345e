"""Drive the dashboard in Chromium through Playwright."""

import base64
import hashlib
import os
import shlex
import shutil
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from playwright.sync_api import Browser, Page, expect, sync_playwright

from tests.e2e.cluster import WAIT_S, Daemon
from tests.e2e.isolation import ADDRESS
from tests.tools.docs import ROOT

AXE = ROOT / "dashboard" / "node_modules" / "axe-core" / "axe.min.js"

DESKTOP = {"width": 1280, "height": 800}
PHONE = {"width": 390, "height": 844}

SCREENSHOTS = "FREECLOUD_SCREENSHOTS"
"""The environment variable that names a folder for screenshots. Without it, none are taken."""

# Chromium must contact nothing but the test's own nodes.
FLAGS = (
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-gpu",
    "--no-first-run",
    "--no-proxy-server",
)
HOSTS = ("localhost", "*.localhost", "127.*", "::1", ADDRESS)


def chromium_path() -> str | None:
    return shutil.which("chromium") or shutil.which("chromium-browser")


def with_records(folder: Path, name: str, addresses: Iterable[str]) -> Path:
    """Write a script that starts Chromium with its own /etc/hosts, where a name has several addresses. Needs root."""
    hosts, script = folder / "hosts", folder / "chromium"
    hosts.write_text("".join(f"{address} {name}\n" for address in addresses))
    # Chromium's own resolver would use only the first address.
    start = f'mount --bind "$0" /etc/hosts && exec {chromium_path()} "$@" --disable-features=AsyncDns'
    script.write_text(f'#!/bin/sh\nexec {shlex.join(["unshare", "--mount", "sh", "-c", start, str(hosts)])} "$@"\n')
    script.chmod(0o755)
    return script


def trusting(*certificates: x509.Certificate) -> str:
    """Return the flag with which Chromium accepts these certificates, and no others that it cannot verify."""
    keys = (each.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo) for each in certificates)
    pins = ",".join(base64.b64encode(hashlib.sha256(key).digest()).decode() for key in keys)
    return f"--ignore-certificate-errors-spki-list={pins}"


@contextmanager
def chromium(
    *hosts: str, flags: tuple[str, ...] = (), quic_origin: str = "", program: Path | None = None
) -> Iterator[Browser]:
    """Start Chromium. `hosts` are further addresses that it may reach, in a network that the test has made.

    It uses HTTP/3 only for `quic_origin`, a HOST:PORT. `program` is a script of `with_records`.
    """
    quic = f"--origin-to-force-quic-on={quic_origin}" if quic_origin else "--disable-quic"
    allowed = ", ".join(f"EXCLUDE {host}" for host in (*HOSTS, *hosts))
    rules = f"--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, {allowed}"
    expect.set_options(timeout=WAIT_S * 1000)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=program or chromium_path(), args=(*FLAGS, *flags, quic, rules)
        )
        try:
            yield browser
        finally:
            browser.close()


@contextmanager
def new_page(browser: Browser, **options) -> Iterator[Page]:
    """Open a page in a new browser profile. An uncaught exception in the page fails the caller."""
    context = browser.new_context(viewport=DESKTOP, reduced_motion="reduce", **options)
    context.set_default_timeout(WAIT_S * 1000)
    errors = []
    context.on("weberror", lambda error: errors.append(error.error.stack))
    try:
        yield context.new_page()
    finally:
        context.close()
    assert not errors


def sign_in_link(node: Daemon, *flags: str) -> str:
    done = node.run("dashboard", "--print", *flags)
    assert done.status == 0, done.err
    return done.out.strip()


def sign_in(page: Page, node: Daemon, *flags: str) -> None:
    """Open a new sign-in link of this node, and wait until the page is live."""
    page.goto(sign_in_link(node, *flags))
    expect(page.locator("[data-connection=live]")).to_be_attached()


def visit(page: Page, route: str) -> None:
    """Go to a route such as /nodes without reloading the page."""
    page.evaluate("route => { location.hash = route }", route)


def check_screen(page: Page, name: str) -> None:
    """Check the current screen with axe and for sideways scrolling, at both widths and in both themes.

    The dark desktop and light phone combinations are added only for screenshots.
    """
    folder = os.environ.get(SCREENSHOTS)
    if not page.evaluate("'axe' in window"):
        page.evaluate(AXE.read_text() + "; null")
    combinations = [
        ("phone", "dark"),
        *([("phone", "light"), ("desktop", "dark")] if folder else []),
        ("desktop", "light"),
    ]
    problems = []
    for width, theme in combinations:
        page.set_viewport_size(PHONE if width == "phone" else DESKTOP)
        page.emulate_media(color_scheme=theme)
        expect(page.locator("html")).to_have_attribute("data-theme", theme)
        page.evaluate("() => new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)))")
        if folder:
            is_modal = page.locator("[role=dialog], [role=alertdialog]").count() > 0
            page.screenshot(path=Path(folder) / f"{name}-{width}-{theme}.png", full_page=not is_modal)
        problems += [f"{width}, {theme}: {problem}" for problem in _problems(page)]
    assert not problems, "\n".join([name, *problems])


def _problems(page: Page) -> list[str]:
    violations = page.evaluate("async () => (await axe.run({ resultTypes: ['violations'] })).violations")
    found = [
        f"{violation['id']}: {node['html'][:200]}: {node.get('failureSummary')}"
        for violation in violations
        if violation["impact"] in ("serious", "critical")
        for node in violation["nodes"][:3]
    ]
    if page.evaluate("document.documentElement.scrollWidth > document.documentElement.clientWidth"):
        found.append("the page scrolls sideways")
    return found
