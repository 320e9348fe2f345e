"""Claim: a request reaches the dashboard's chart, and a change reaches its screen, within 1 s.

Three nodes and headless Chromium share the machine. The page is connected to one node, and requests and changes go to
another. The peer is Prometheus scraping every second, until a query returns the request. A first load runs from opening
a sign-in link in an empty profile to the filled overview. Scrolling reports the 95th percentile of the time between
frames, beside a static page; the log lines are real, and a double in the browser supplies the 200 nodes.

The part `tables` opens a table of a million rows on each engine: from the click until its first row is drawn.
"""

from __future__ import annotations

import random
import sys
import time
from collections.abc import Callable
from pathlib import Path

from playwright.sync_api import Browser, Page, expect

from bench.harness import Claim, Figure, Peer, Run, alternate, main
from bench.installed import missing_program
from bench.meshes import mesh, moment, scratch, unmeasured
from bench.samples import percentile
from tests.acceptance.test_metrics import prometheus
from tests.browser.test_large_mesh import TopicDouble, invent_nodes, serve_links
from tests.e2e.browser import chromium, new_page, sign_in, sign_in_link, visit
from tests.e2e.cluster import Cluster, cluster
from tests.e2e.live import deploy_talker, new_token, say
from tests.e2e.managed_postgres import connect, wait_for_copies
from tests.e2e.shards import wait_placed
from tests.tools.postgres_mirror import FOLDER as POSTGRES_MIRROR
from tests.tools.postgres_mirror import mirror_environment

APP = "talker"
TARGET_S = 1.0
FRAME_TARGET_MS = 34.0  # two frames at 60 Hz
NODES, LOG_LINES, FRAMES = 200, 20_000, 300
TABLE_ROWS, BATCH_ROWS = 1_000_000, 20_000

RATE = "[...document.querySelectorAll('[data-chart=Requests] [data-series]')].some(e => e.dataset.value > 0)"

# The time is taken in the frame that first shows the change.
WATCH = """() => { window.seen = new Promise(done => {
    const look = () => (CONDITION) ? done(Date.now() / 1000) : requestAnimationFrame(look);
    look();
}) }"""

SCROLL = """async ([selector, count]) => {
    const element = document.querySelector(selector), frame = () => new Promise(requestAnimationFrame), gaps = [];
    let last = await frame(), step = -120, moves = 0;
    while (gaps.length < count) {
        const before = element.scrollTop;
        element.scrollTop += step;
        if (element.scrollTop === before) step = -step;
        else moves += 1;
        const now = await frame();
        gaps.push(now - last);
        last = now;
    }
    if (moves < 0.9 * count) throw new Error(`${selector} did not scroll`);
    return gaps;
}"""


def measure(run: Run) -> None:
    if reason := missing_program("chromium", "chromium"):
        run.skip(reason)
        return
    if "live" in run.parts:
        live_screens(run)
    if "tables" in run.parts:
        large_tables(run)


def live_screens(run: Run) -> None:
    if reason := missing_program("prometheus", "prometheus"):
        run.skip(reason)
        return
    with scratch() as folder, mesh(folder, 3) as ours, unmeasured(), chromium() as browser:
        ours.wait_voters()
        deploy_talker(ours.nodes[0], APP, replicas=3)
        loads = [first_load(browser, ours) for _ in range(run.count)]
        run.medians("first load", [seconds for seconds, _ in loads])
        run.medians("first load, transferred", [size / 1000 for _, size in loads], unit="kB")
        with new_page(browser) as page:
            sign_in(page, ours.nodes[0])
            request_to_chart(run, page, ours, folder)
            change_to_screen(run, page, ours)
        scrolling(run, browser, ours)


def first_load(browser: Browser, ours: Cluster) -> tuple[float, int]:
    """Return the seconds until the overview lists the app, and the bytes of the page's files."""
    link = sign_in_link(ours.nodes[0])
    with new_page(browser) as page:
        page.goto(link, wait_until="commit")
        shown = f"""document.querySelector('a[href="#/apps/{APP}"]') && performance.now()"""
        page.evaluate(WATCH.replace("CONDITION", shown))
        seconds = page.evaluate("async () => await window.seen - performance.timeOrigin / 1000")
        page.wait_for_load_state()
        files = "performance.getEntries().filter(entry => entry.transferSize && !entry.name.includes('/v1/'))"
        return seconds, sum(page.evaluate(f"{files}.map(entry => entry.transferSize)"))


def until_shown(page: Page, condition: str, act: Callable[[], object]) -> float:
    """Return the seconds from the start of an action until a JavaScript condition holds in the page."""
    time.sleep(random.uniform(0, 1))  # spreads the samples over the sampling intervals
    page.evaluate(WATCH.replace("CONDITION", condition))
    began = time.time()
    act()
    late = "new Promise((_, fail) => setTimeout(fail, 30000, new Error('the change did not appear')))"
    return float(page.evaluate(f"() => Promise.race([window.seen, {late}])")) - began


def request_to_chart(run: Run, page: Page, ours: Cluster, folder: Path) -> None:
    other = ours.nodes[1]
    visit(page, f"/apps/{APP}")
    with prometheus(folder, other.addresses["http"], new_token(other, "read")["token"]) as value:

        def in_the_chart() -> float:
            moment("the rate is back at zero", lambda: not page.evaluate(RATE))
            return until_shown(page, RATE, lambda: other.get(APP))

        def in_prometheus() -> float:
            time.sleep(random.uniform(1.5, 2.5))  # the previous request is scraped first
            before, began = value("freecloud_requests_total"), time.monotonic()
            other.get(APP)
            moment("Prometheus has the request", lambda: value("freecloud_requests_total") > before)
            return time.monotonic() - began

        charted, scraped = alternate(run.count, [in_the_chart, in_prometheus])
    run.medians("request to chart", charted, target=TARGET_S, peer=("Prometheus", scraped))
    run.figure(Figure("request to chart, worst", max(charted), "s", f"worst of {run.count}", TARGET_S))


def change_to_screen(run: Run, page: Page, ours: Cluster) -> None:
    visit(page, "/nodes/n3")
    expect(page.get_by_role("heading", name="n3")).to_be_visible()

    def change(label: str) -> float:
        shown = f"document.querySelector('main').textContent.includes('{label}')"
        return until_shown(page, shown, lambda: ours.nodes[1].client.post("/v1/nodes/n3/labels", {"labels": [label]}))

    samples = [change(f"round=r{number}r") for number in range(run.count)]
    run.medians("label change to screen", samples, target=TARGET_S)
    run.figure(Figure("label change to screen, worst", max(samples), "s", f"worst of {run.count}", TARGET_S))


def scrolling(run: Run, browser: Browser, ours: Cluster) -> None:
    first = ours.nodes[0]

    def frame_ms(page: Page, selector: str) -> float:
        return percentile(page.evaluate(SCROLL, [selector, FRAMES]), 0.95)

    with new_page(browser) as page:
        page.set_content("<p>A line of a static page</p>" * 2000)
        static = Peer("a static page", frame_ms(page, "body"))
    with new_page(browser) as page:
        nodes = invent_nodes(first.client.get("/v1/nodes/n1"), NODES)
        TopicDouble(page, nodes={"nodes": nodes, "index": 1})
        serve_links(page, nodes)
        sign_in(page, first)
        visit(page, "/nodes")
        expect(page.locator("[data-node]")).to_have_count(NODES)
        figures = {f"{NODES} nodes": frame_ms(page, "html")}
        visit(page, f"/apps/{APP}/logs")
        count = page.locator("[data-log-lines]")
        while (shown := int(count.get_attribute("data-log-lines") or 0)) < LOG_LINES:
            say(first, APP, "GET /products/42 200 in 3 ms for a customer", 2000)
            moment("the lines arrive", lambda before=shown: int(count.get_attribute("data-log-lines") or 0) > before)
        figures[f"{LOG_LINES:,} log lines"] = frame_ms(page, "[role=log]")
    for name, value in figures.items():
        run.figure(Figure(f"frame time, {name}", value, "ms", f"p95 of {FRAMES}", FRAME_TARGET_MS, static))


def large_tables(run: Run) -> None:
    tables = [("built-in", "freecloud", "whole", ""), ("sharded", "freecloud", "sharded", "WITH (shard_key = id)")]
    with scratch() as folder, unmeasured(), cluster(folder / "mesh") as ours, chromium() as browser:
        if POSTGRES_MIRROR.exists():
            ours.environment |= mirror_environment()
            tables.append(("PostgreSQL", "first", "managed", ""))
        else:
            run.skip("a table on PostgreSQL: run `make postgres`")
        first = ours.start(3)[0]
        for engine, database, table, options in tables:
            if engine == "PostgreSQL":
                first.client.call("POST", "/v1/db/postgres/databases", body={"name": database}, timeout=None)
                wait_for_copies(ours, 3)
            run.note(f"loading the {engine} table")
            fill_table(ours, database, table, options)
            with new_page(browser) as page:
                sign_in(page, first)
                samples = [open_table(page, database, table) for _ in range(run.count)]
            name = f"open {TABLE_ROWS:,} rows, {engine}"
            run.medians(name, samples, target=TARGET_S)
            run.figure(Figure(f"{name}, worst", max(samples), "s", f"worst of {run.count}", TARGET_S))


def fill_table(ours: Cluster, database: str, table: str, options: str) -> None:
    with connect(ours.nodes[0], database) as connection:
        connection.execute(f"CREATE TABLE {table} (id bigint PRIMARY KEY, name text, total numeric) {options}")
        if options:
            wait_placed(ours.nodes[0], ours.nodes)
        for start in range(1, TABLE_ROWS, BATCH_ROWS):
            series = f"generate_series({start}, {start + BATCH_ROWS - 1})"
            connection.execute(f"INSERT INTO {table} SELECT n, 'row ' || n, n * 0.25 FROM {series} n")
    ours.wait_applied()


def open_table(page: Page, database: str, table: str) -> float:
    visit(page, f"/sql/tables?database={database}")
    expect(page.get_by_text("Choose a table")).to_be_visible()
    link = page.get_by_role("link", name=table, exact=True)
    expect(link).to_be_visible()
    shown = "document.querySelector('main tbody td:nth-child(3)')?.textContent === 'row 1'"
    return until_shown(page, shown, lambda: link.dispatch_event("click"))


CLAIM = Claim("dashboard", __doc__ or "", measure, smoke=3, full=15, realtime=False, parts=("live", "tables"))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
