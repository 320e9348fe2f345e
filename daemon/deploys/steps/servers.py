"""Gives an app with `redis`, `mongodb` or `mysql` its server from the catalog, and secrets with its address."""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import quote, urlsplit

from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.caller import Caller
from daemon.deploys.catalog.installs import accept_install
from daemon.deploys.catalog.requests import CatalogRequest
from daemon.deploys.components import AppComponents
from daemon.deploys.removed.reuse import predecessor_of
from daemon.deploys.steps.rollouts import deploy_line
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.documents.apps import DeployLine
from daemon.documents.catalog import CatalogLine
from daemon.web.answers import Emit
from mesh.errors import ConflictError, FailedError, MissingError
from scheduler.manifest.manifest import Manifest
from scheduler.manifest.servers import SERVERS, Server, further_variables

LOCAL_HOSTS = ("localhost", "127.0.0.1", "::1")
ACCOUNT = "app"
"""The name of the user and of the database that the entries of MongoDB and MySQL create."""


def check_server(services: AppComponents, manifest: Manifest, key: str) -> None:
    """Refuse a name that another app has, and the move away from a server that the app's own secrets name."""
    state, app, name, server = services.ledger.state, manifest.name, dict(manifest.servers)[key], SERVERS[key]
    if name in state.apps:
        installed = services.scheduler.manifest_of(name).installation
        if installed is None or (installed.entry, installed.name) != (server.entry, name):
            why, hint = f"that app is not a {server.title} from the catalog", f"write `{key}: OTHER_NAME`"
            raise ConflictError(f"{app} cannot use {name} as its {server.title}", why=why, hint=hint)
    former = dict(services.scheduler.manifest_of(app).servers).get(key, "") if app in state.apps else ""
    own = app_secrets_of(services).read(app)
    further = {} if key == "redis" else further_variables(manifest, key)  # see `variables_for`
    for variable, part in ({server.url_variable: "url"} | further).items():
        if variable in own and part.startswith(("url", "host")):
            host = own[variable].value if part == "host" else _host_of(own[variable].value)
            if host not in (name, former, "", *LOCAL_HOSTS):
                hint = (
                    f"remove `{key}`, or run `freecloud secrets rm {variable} --app {app}` and omit it from --env-file"
                )
                what = f"`{key}` would move {app} to another server, without its data"
                raise ConflictError(what, why=f"the app has its own secret {variable}", hint=hint)


def _host_of(url: str) -> str | None:
    """Return a URL's host: "" for a placeholder that is no address at all, and None if it is unclear."""
    try:
        return urlsplit(url).hostname if ":" in url or "." in url else ""
    except ValueError:
        return None


async def open_server(
    services: AppComponents, caller: Caller, manifest: Manifest, key: str, emit: Emit[DeployLine]
) -> None:
    """Install a server unless it exists, and give the app's next release its address."""
    app, name, server, store = manifest.name, dict(manifest.servers)[key], SERVERS[key], app_secrets_of(services)
    if name not in services.ledger.state.apps:
        await _install(services, caller, app, server, name, emit)
    check_server(services, manifest, key)
    running = services.scheduler.manifest_of(name)
    assert running.installation is not None
    password = store.active(name).get(variable := running.installation.password_variable)
    if password is None:
        raise MissingError(f"{name} has no password", hint=f"run `freecloud secrets set {variable} --app {name}`")
    own = {variable: secret.value for variable, secret in store.read(app).items()}
    further = further_variables(manifest, key)
    wanted = variables_for(server, name, running.network.port, password, further, dict(manifest.env) | own)
    if changed := {variable: value for variable, value in wanted.items() if own.get(variable) != value}:
        await store.stage(app, changed, deadline=change_deadline(services))
        output = [f"the address of {name} is in {', '.join(further) or server.url_variable}"]
        await emit(deploy_line(app, None, f"using {name}", output=output))


def variables_for(
    server: Server, host: str, port: int, password: str, further: Mapping[str, str], present: Mapping[str, str]
) -> dict[str, str]:
    """Return the URL, the further variables, and the usual ones for parts unless they name another server."""
    user = ACCOUNT if "user" in server.parts else ""
    rest = f"://{user}:{quote(password, safe='')}@{host}:{port}" + f"/{ACCOUNT}" * ("database" in server.parts)
    if server.key == "mongodb":  # many apps append "/DATABASE", which then only changes a label
        rest += f"?authSource=admin&appName={ACCOUNT}"
    values = {"host": host, "port": str(port), "password": password, "user": user, "database": ACCOUNT}
    former = _host_of(present.get(server.url_variable, ""))
    has_other = present.get(f"{server.key.upper()}_HOST", "") not in ("", host, former, *LOCAL_HOSTS)
    if server.key == "redis":  # an app may keep its queue elsewhere, such as in RabbitMQ
        ours = ("", host, former, *LOCAL_HOSTS, "redis")
        further = {name: part for name, part in further.items() if _host_of(present.get(name, "")) in ours}
    parts = {**({server.url_variable: "url"} if has_other else server.variables), **further}
    return {
        name: server.key + part.removeprefix("url") + rest if part.startswith("url") else values[part]
        for name, part in parts.items()
    }


async def _had_server(services: AppComponents, app: str, name: str) -> bool:
    """Check whether the app, or the removed one whose data it gets, has used this server before."""
    if app in services.ledger.state.apps:
        return name in dict(services.scheduler.manifest_of(app).servers).values()
    removed = await predecessor_of(services, app)
    return removed is not None and name in dict(removed.manifest.servers).values()


async def _install(
    services: AppComponents, caller: Caller, app: str, server: Server, name: str, emit: Emit[DeployLine]
) -> None:
    lines = list[CatalogLine]()
    if caller.principal.apps:
        raise MissingError(
            f"the {server.title} {name} was removed", hint=f"deploy {app} once as the owner, to install it again"
        )

    async def relay(line: CatalogLine) -> None:
        lines[:] = [line]
        output = line["deploy"]["output"] if line["deploy"] else ()
        await emit(deploy_line(name, None, line["text"].removeprefix(f"{name}: "), output=output))

    request = CatalogRequest(name, server.entry, reuse_data=await _had_server(services, app, name))
    try:
        await (await accept_install(services, caller, request)).run(relay)
    except ConflictError as error:
        if error.stable_code != "catalog.data-exists":
            raise
        reuse = f"to keep the data, run `freecloud catalog install {server.entry} --name {name} --reuse-data`"
        hint = f"{reuse}; to discard it, run {error.hint.partition(', or run ')[2]}; then deploy again"
        raise ConflictError(error.what, why=error.why, hint=hint, code=error.stable_code) from error
    if lines[0]["outcome"] != "healthy":
        why = "; ".join(each["detail"] for each in lines[0]["services"] if each["detail"]) or lines[0]["text"]
        raise FailedError(f"cannot install {server.title} as {name}", why=why)
