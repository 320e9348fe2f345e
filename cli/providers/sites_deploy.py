"""`freecloud deploy --provider`: publish a static app at Vercel or Netlify."""

from __future__ import annotations

import argparse
import os
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of
from cli.providers import sites_files
from cli.providers.connect import Connector
from cli.providers.sites_build import build_site
from daemon.apps.detection.container_app import Source
from daemon.apps.source.deployed_app import own_secrets
from daemon.apps.source.detection import chooses, detect_folder, report
from daemon.apps.source.identity import project_ids
from daemon.client import Client
from daemon.providers.sites import SiteRequest, find_site, publish_site
from daemon.providers.sites_source import StaticApp, read_static_app
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, UsageError
from scheduler.providers.adapter import StaticHost
from scheduler.providers.api import on_wait
from scheduler.providers.catalog import Provider, find_provider, open_adapter
from scheduler.providers.visibility import visitor_problem

if TYPE_CHECKING:
    from daemon.documents.apps import Plan, Site, SiteLine, Step

NETLIFY_CREDITS = "each deploy that changes the site uses 15 Netlify credits; the free plan has 300 a month"
ID_SUFFIX = "-2"
"""Ends the project id of a detected site. It is part of the stored format, although the oldest records lack it."""

PROVIDER_FILES = {"vercel": ("vercel.json",), "netlify": ("netlify.toml", "_redirects", "_headers")}


@dataclass(frozen=True, slots=True)
class Project:
    """The folder, manifest and environment variables of a static site to deploy to a hosting provider."""

    folder: Path
    manifest_path: Path | None
    manifest: str | None  # None: detect the app
    env_files: Sequence[Path]
    values: Mapping[str, str]


def deploy_site(options: argparse.Namespace, project: Project) -> int:
    provider = find_provider(options.provider, "sites")
    app = _static_app(options, project, provider)
    builds = bool(app.install or app.build) and not options.no_build
    client = client_of(options)
    record = find_site(client, app.name, provider.name)
    ids = project_ids(project.folder) if project.manifest is None else [""]
    if (
        record
        and project.manifest is None
        and not options.name
        and (record["project"] or "").removesuffix(ID_SUFFIX) not in ids
    ):
        why = f"it was deployed from {'another project' if record['project'] else 'a manifest'}"
        hint = f"choose another name with `--name OTHER`, or replace that site with `--name {app.name}`"
        raise ConflictError(f"a site named {app.name} already exists at {provider.title}", why=why, hint=hint)
    if project.env_files and not builds:
        raise UsageError("--env-file has no use here", why="a site at a provider gets variables only in its build")
    secrets = _build_secrets(client, app, project.values) if builds else {}
    with tempfile.TemporaryDirectory(prefix="freecloud-site-", ignore_cleanup_errors=True) as scratch:
        copy = Path(scratch, "source")
        files = None if builds else _site_files(options, project, app, provider, copy, None)
        if options.plan:
            return _print_plan(options, app, provider, record, files)
        session = Connector(options, client)(provider.name)
        if files is None:
            files = _site_files(options, project, app, provider, copy, secrets)
        if provider.name == "netlify":
            output.note(NETLIFY_CREDITS)

        def say(text: str, url: str = "") -> None:
            line: SiteLine = {"app": app.name, "provider": provider.name, "text": text, "outcome": None, "urls": []}
            if options.json:
                output.result(line | {"outcome": "healthy", "urls": [url]} if url else line)
            elif url:
                output.line(text)
                output.line(f"  {url}")
            else:
                output.note(text)

        on_wait.set(output.note)
        say(f"publishing {output.count(len(files), 'file')} at {provider.title}")
        origin = ids[0] + ID_SUFFIX if project.manifest is None else ""
        url = publish_site(client, session, SiteRequest(app.name, files, app.spa, origin), progress=say)
    problem = visitor_problem(provider.name, url)
    say(f"{app.name} is {'published' if problem else 'live'} at {provider.title}", url)
    if problem:
        output.warn(problem)
    return 0


def _static_app(options: argparse.Namespace, project: Project, provider: Provider) -> StaticApp:
    """Read or detect the manifest, and refuse an app that needs a server."""
    text, why = project.manifest, f"{project.manifest_path} does not have `runtime: static`"
    if text is None:
        found = detect_folder(project.folder, name=options.name or "", database=False, source=Source("site"))
        text, why = found["manifest"] or "", f"this is {found['summary']}"
        found["choices"] = [choice for choice in found["choices"] if choice["key"] not in ("resources", "versions")]
        if options.json:
            for warning in found["warnings"]:
                output.warn(warning)
        elif chooses(found, "runtime"):
            report(found, f"no app.yaml; found {found['summary']} and chose these settings:", output)
    app = read_static_app(text)
    if app is None:
        hint = "deploy it to the mesh without --provider; to add a hosted node for it, see `freecloud nodes add --help`"
        raise UsageError(f"{provider.title} can host only static sites", why=why, hint=hint, code="site.not-static")
    if project.manifest is not None and app.unused_keys:
        output.warn(f"these keys have no effect at {provider.title}: {', '.join(app.unused_keys)}")
    return replace(app, name=options.name or app.name)


def _build_secrets(client: Client, app: StaticApp, values: Mapping[str, str]) -> dict[str, str]:
    """Collect the build's secrets on this machine, because the mesh never gives a secret's value to a client."""
    stored = own_secrets(client, app.name)
    secrets = {name: os.environ[name] for name in (*app.secrets, *stored) if name in os.environ} | dict(values)
    hint = "pass the values with --env-file, or set them in the environment"
    if missing := [name for name in app.secrets if name not in secrets]:
        why = "it runs on this machine, which cannot read the mesh's secrets"
        raise UsageError(f"the build needs {', '.join(missing)}", why=why, hint=hint)
    if missing := [name for name in stored if name not in secrets]:
        output.warn(f"the build does not get {', '.join(missing)}, which {app.name} has in the mesh; {hint}")
    return secrets


def _site_files(
    options: argparse.Namespace,
    project: Project,
    app: StaticApp,
    provider: Provider,
    copy: Path,
    build_secrets: Mapping[str, str] | None,
) -> sites_files.Files:
    """Return the files to publish. With `build_secrets`, build them in the new folder `copy`."""
    folder, source = project.folder, project.folder / app.source
    without = [*project.env_files, *filter(None, [project.manifest_path])]
    if build_secrets is not None:
        output.note("building on this machine, in a temporary copy of the source (--no-build skips this)")
        if not project.env_files and (folder / ".env").is_file():
            output.note(f"if the build needs the variables in {folder / '.env'}, add `--env-file {folder / '.env'}`")
    if build_secrets is not None or source.is_file():
        sites_files.copy_source(source, folder, without, copy)
        if build_secrets is not None:
            build_site(app, copy, build_secrets)
        files = sites_files.built_files(copy, app.root)
    elif options.no_build:
        files = sites_files.prebuilt_files(app, source, folder, without)
    else:
        files = sites_files.below(sites_files.source_files(source, folder, without), app.root)
    files = sites_files.public_files(files)
    if not files:
        hint = "check `root` and `build` in app.yaml; to publish a folder that git ignores, add --no-build"
        raise UsageError(f"{source / app.root} has no files to publish", hint=hint)
    if "index.html" not in files:
        output.warn(f"{source / app.root} has no index.html, so the site's front page will be missing")
    _note_provider_files(provider, source, files)
    host = open_adapter(provider.name, lambda: "")
    assert isinstance(host, StaticHost)
    host.check_files(files)
    return files


def _note_provider_files(provider: Provider, source: Path, files: sites_files.Files) -> None:
    for name in PROVIDER_FILES[provider.name]:
        if provider.name == "netlify" and name in files:
            output.note(f"Netlify applies the redirects and headers in {name}; nodes do not")
        elif name in files or (source / name).is_file():
            output.note(f"the settings in {name} are not applied; the site follows `root` and `spa` in app.yaml")


def _print_plan(
    options: argparse.Namespace,
    app: StaticApp,
    provider: Provider,
    record: Site | None,
    files: sites_files.Files | None,
) -> int:
    """Show the steps, without building, logging in or contacting the provider."""
    steps: list[Step] = []
    if files is None:
        work = [f"install from {app.install}"] * bool(app.install) + [f"run `{app.build.strip()}`"] * bool(app.build)
        steps.append({"sign": "~", "text": f"{' and '.join(work)} on this machine"})
    if record is None:
        steps.append({"sign": "+", "text": f"create a site for {app.name} at {provider.title}"})
    what = f"the build's files in {app.root}" if files is None else output.count(len(files), "file")
    where = (record["url"] or record["name"]) if record else provider.title
    steps.append({"sign": "~" if record else "+", "text": f"publish {what} at {where}"})
    plan: Plan = {"steps": steps, "reasons": [NETLIFY_CREDITS] if provider.name == "netlify" else [], "changes": []}
    if options.json:
        output.result(plan)
        return 0
    for step in steps:
        output.sentence(step["text"], mark=step["sign"])
    for reason in plan["reasons"]:
        output.note(f"  {reason}")
    return 0
