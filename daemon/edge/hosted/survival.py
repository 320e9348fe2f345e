"""Decides whether an app keeps working while every trusted node is off, and what stands in the way. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from daemon.documents.apps import Effect, Obstacle, Survival, Verdict
from mesh.dataclass import dataclass
from scheduler.manifest.manifest import AppKind, Manifest

VERDICTS: dict[Effect, tuple[Verdict, str]] = {
    "stops": ("no", "stops"),
    "stops-later": ("for-a-while", "runs only for a while"),
    "limits": ("partly", "works in part"),
}
"""The verdict and its wording for each effect, the worst first."""


@dataclass(frozen=True, slots=True)
class Host:
    """A hosted node that has a replica of the app."""

    name: str
    sleeps: bool = False
    is_standalone: bool = False
    bucket_problem: str = ""  # why its bucket is not current
    has_build: bool = True  # in its bucket
    taken_by: str = ""  # another app that has the host of the node's URL as its domain
    foreign_domains: tuple[str, ...] = ()  # the app's domains that were not found to point at the node


@dataclass(frozen=True, slots=True)
class Facts:
    """The state of an app and its surroundings that the verdict depends on."""

    manifest: Manifest  # of the release that serves
    hosts: tuple[Host, ...] = ()
    has_hosted_node: bool = True
    is_running: bool = True  # it has a stable release, and is neither stopped nor set to 0 replicas
    domains: tuple[str, ...] = ()
    is_attached: bool = False  # its database is an attached one
    is_direct_allowed: bool = False
    private_server: str = ""  # the attached server's host, if that is a loopback or private one


def survival_of(facts: Facts) -> Survival:
    """Judge an app by the hosted node on which it fares best."""
    common = [*_placement(facts), *_database(facts), *_features(facts.manifest)]
    options = [(host.name, [*common, *_on_host(facts, host)]) for host in facts.hosts]
    node, obstacles = min(options, key=lambda option: _weight(option[1])) if options else (None, common)
    obstacles.sort(key=lambda each: list(VERDICTS).index(each["effect"]))
    start = f"with all trusted nodes off, {facts.manifest.name}"
    if not obstacles:
        return {"verdict": "yes", "summary": f"{start} keeps running on {node}", "node": node, "obstacles": []}
    verdict, wording = VERDICTS[obstacles[0]["effect"]]
    more = f" (and {len(obstacles) - 1} more)" if len(obstacles) > 1 else ""
    summary = f"{start} {wording}: {obstacles[0]['text']}{more}"
    return {"verdict": verdict, "summary": summary, "node": node, "obstacles": obstacles}


def _weight(obstacles: Sequence[Obstacle]) -> list[int]:
    return [sum(each["effect"] == effect for each in obstacles) for effect in VERDICTS]


def _obstacle(code: str, effect: Effect, text: str, cure: str) -> Obstacle:
    return {"code": code, "effect": effect, "text": text, "cure": cure}


def _placement(facts: Facts) -> Iterator[Obstacle]:
    manifest, name = facts.manifest, facts.manifest.name
    is_pinned, pin = ("hosted", "true") in manifest.constraints, 'set `constraints: {hosted: "true"}`'
    if not facts.is_running:
        cure = f"start, scale or deploy it; see `freecloud apps show {name}`"
        yield _obstacle("not-running", "stops", "it is not running", cure)
    if not facts.has_hosted_node:
        yield _obstacle("no-hosted-node", "stops", "the mesh has no hosted node", "run `freecloud nodes add`")
    if not (manifest.hosted or manifest.untrusted):
        cure = 'set `untrusted: hosted` and `constraints: {hosted: "true"}`'
        yield _obstacle("not-hosted", "stops", "it runs only on trusted nodes", cure)
    elif facts.has_hosted_node and facts.is_running and not facts.hosts:
        cure = "make room on a hosted node, or bring one back" if is_pinned else pin
        yield _obstacle("no-replica", "stops", "it has no replica on a hosted node", cure)
    elif facts.hosts and not is_pinned:
        yield _obstacle("not-pinned", "stops-later", "a deploy or a lost link can move it to a trusted node", pin)
    if manifest.kind is AppKind.WEB and not manifest.public:
        yield _obstacle("not-public", "stops", "hosted nodes do not serve it", "set `public: true`")
    if manifest.guard:
        text = "only trusted nodes check `http.allow` and `http.password`"
        yield _obstacle("guarded", "stops", text, "let the app check its visitors, and remove these settings")
    for code, is_used, key, cure in (
        ("volumes", manifest.volumes, "`volumes`", "keep that data in an attached database, and remove `volumes`"),
        ("uses", manifest.network.uses, "`uses`", "use services outside the mesh, and remove `uses`"),
        ("publish", manifest.network.publish, "`publish`", "remove `publish`"),
        ("service", manifest.kind is AppKind.SERVICE, "`kind: service`", "use a service outside the mesh instead"),
        ("exclusive", manifest.exclusive, "`exclusive`", "remove `exclusive`"),
    ):
        if is_used:
            yield _obstacle(code, "stops", f"{key} needs a trusted node", cure)


def _database(facts: Facts) -> Iterator[Obstacle]:
    manifest, engine = facts.manifest, facts.manifest.engine
    if not manifest.database_app:
        return
    allow = f"run `freecloud db attach {engine} --allow-direct`"
    if not facts.is_attached:
        cure = (
            "run `freecloud db attach NAME --database --allow-direct` with an outside PostgreSQL, copy the data "
            "there, and set `database: {engine: NAME, direct: true}`"
        )
        yield _obstacle("database-in-mesh", "stops", "its database is on trusted nodes", cure)
    elif not manifest.is_direct:
        cure = f"set `database: {{engine: {engine}, direct: true}}`"
        cure = cure if facts.is_direct_allowed else f"{allow}, and {cure}"
        yield _obstacle("database-not-direct", "stops", f"it reaches {engine} through a trusted node", cure)
    elif not facts.is_direct_allowed:
        yield _obstacle("database-not-allowed", "stops", f"direct access to {engine} is not allowed", allow)
    if facts.private_server:
        text = f"{engine} is at {facts.private_server}, a loopback or private address"
        cure = f"give it a public URL with `freecloud db attach {engine} --database --replace`"
        yield _obstacle("database-private", "stops", text, cure)


def _features(manifest: Manifest) -> Iterator[Obstacle]:
    if manifest.scales_to_zero:
        text = "only a trusted node can start it once it has scaled to zero"
        yield _obstacle("scales-to-zero", "stops-later", text, "set `autoscale.min` to 1")
    if manifest.bucket:
        cure = "remove `bucket`, and give the app the key of an outside S3 service as secrets"
        yield _obstacle("bucket", "limits", f"requests to the bucket {manifest.bucket} fail", cure)
    if manifest.cron:
        cure = "keep a trusted node on at those times, or let an outside scheduler call the app"
        yield _obstacle("cron", "limits", "its cron jobs do not run", cure)


def _on_host(facts: Facts, host: Host) -> Iterator[Obstacle]:
    manifest, node = facts.manifest, host.name
    if host.taken_by and manifest.kind is AppKind.WEB and not set(facts.domains) - set(host.foreign_domains):
        text = f"the URL of {node} belongs to {host.taken_by}"
        yield _obstacle("no-url", "stops", text, f"give the app a domain that points at {node}")
    if not host.is_standalone:
        text = f"{node} is not standalone, so it loses its apps when it {'sleeps or ' * host.sleeps}is wiped"
        yield _obstacle("not-standalone", "stops-later", text, f"run `freecloud nodes standalone {node} --remote NAME`")
    elif host.bucket_problem:
        text = f"the bucket of {node} is not current: {host.bucket_problem}"
        yield _obstacle("orders-behind", "stops-later", text, "keep the remote's keeper on until `status` is clear")
    elif manifest.has_build and not host.has_build:
        text = f"the bucket of {node} lacks its build, so it builds again after a wipe"
        yield _obstacle("build-not-saved", "limits", text, "keep the remote's keeper on until `status` is clear")
    if host.sleeps and manifest.kind is AppKind.WORKER:
        text = f"the provider stops {node} when it has no visitors"
        yield _obstacle("worker-sleeps", "stops-later", text, "run the worker on a hosted node that does not sleep")
    if host.foreign_domains:
        text = f"DNS does not point {', '.join(host.foreign_domains)} at {node}"
        cure = f"add the domain to the service at its provider, and point its DNS records at {node}"
        yield _obstacle("domains", "limits", text, cure)
