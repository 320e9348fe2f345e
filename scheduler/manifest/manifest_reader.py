"""Parses the text of an `app.yaml` into a `Manifest`.

Parsing stops at the first error, because users fix a file from the top and later errors often follow from the first.
"""

from __future__ import annotations

import re
from dataclasses import replace

from mesh.errors import ManifestError
from scheduler.manifest import container
from scheduler.manifest.app_kinds import command_of, inner_path, optional_command, read_cron, read_domains, read_kind
from scheduler.manifest.autoscale import read_autoscale
from scheduler.manifest.container_spec import CONTAINER
from scheduler.manifest.database import with_database
from scheduler.manifest.folders import with_folders
from scheduler.manifest.http_settings import check_published, read_guard, read_http, read_keep_path
from scheduler.manifest.listening import with_listening
from scheduler.manifest.manifest import (
    APP_NAME,
    BUCKET_NAME_RULE,
    BUCKET_VARIABLES,
    STATIC,
    AppKind,
    Health,
    Manifest,
    Pairs,
    Restart,
    Rollout,
    Spread,
    bucket_secret,
)
from scheduler.manifest.manifest_fields import (
    Section,
    choice_of,
    duration_range_of,
    integer_of,
    items_of,
    pairs_of,
    text_of,
)
from scheduler.manifest.network import with_network
from scheduler.manifest.packages import read_also_install, read_packages
from scheduler.manifest.processes import with_processes
from scheduler.manifest.resources import read_resources
from scheduler.manifest.server_keys import with_servers
from scheduler.manifest.servers import SERVERS
from scheduler.manifest.stop import read_stop
from scheduler.manifest.volumes import with_volumes
from scheduler.manifest.yaml_nodes import Node, Scalar, ScalarKind, describe, mistake, read_tree

TEXT_BYTES_MAX = 64 * 1024
"""The longest text the ledger's codec takes; a real manifest has one or two KiB."""

REPLICAS_MAX = 1_000
"""The ledger's own bound (consensus.ledger.apply_apps)."""

GIB = 1024**3
RUNTIMES = ("process", STATIC)
RUNTIMES_OF_IMAGES = (CONTAINER, "docker", "podman")
RUNTIMES_LATER = ("nomad", "kubernetes")

KEYS = (
    "name", "source", "command", "runtime", "install", "env", "secrets", "database", "replicas", "resources", "health",
    "constraints", "spread", "rollout", "restart", "exclusive", "untrusted", "kind", "build", "root", "spa",
    "release_command", "cron", "domains", "public", "autoscale", "bucket", "stop", "packages", "versions", "sticky",
    "http", "generated_secrets", "volumes", "port", "uses", "publish", "extensions", "url_variable", "listen",
    "also_install", "raise_versions", "processes", *SERVERS, "server_variables",
    "folders", "node", "shares_data_with", *container.SOURCES, *container.KEYS,
)  # fmt: skip

_NAME = re.compile(APP_NAME)
_BUCKET = re.compile(r"[a-z0-9][a-z0-9-]{1,61}[a-z0-9]")
_VARIABLE = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,127}")
_CONTAINER_VARIABLE = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]{0,127}")
_HEALTH_KEYS = ("path", "interval", "timeout", "healthy_after", "unhealthy_after")
_LABEL = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._/-]{0,61}[A-Za-z0-9])?")
_ROLLOUT_KEYS = ("max_unavailable", "max_surge", "deadline", "rollback")
_GIVEN = ("PORT", "SECRETS_DIR")  # set by the runner


def parse(text: str) -> Manifest:
    """Parse and validate the text of an app.yaml.

    Raises:
        ManifestError: With the line and the column of the first mistake.
    """
    check_size(text)
    return manifest_of(read_tree(text))


def check_size(text: str) -> None:
    """Raise ManifestError if a text is too large for an app.yaml."""
    size = len(text.encode("utf-8", "surrogatepass"))
    if size > TEXT_BYTES_MAX:
        raise ManifestError(
            f"the manifest is too large ({size} bytes)",
            line=1,
            column=1,
            why=f"the limit is {TEXT_BYTES_MAX >> 10} KiB",
        )


def manifest_of(tree: Node) -> Manifest:
    """Validate the YAML of an app.yaml."""
    top = Section(tree, "", KEYS)
    exclusive = top.flag("exclusive", False)
    untrusted, hosted = _untrusted(top, exclusive)
    name, runtime = _name(top), _runtime(top)
    env, health = _env(top, runtime), _health_section(top, runtime)
    manifest = Manifest(
        name=name,
        command=_command(top, runtime),
        source=top.text("source", "."),
        runtime=runtime,
        install=inner_path(top, "install", "", "requirements.txt"),
        env=env,
        secrets=_secrets(top, env),
        replicas=_replicas(top, exclusive),
        resources=read_resources(top),
        health=_health(health, runtime == CONTAINER),
        constraints=_constraints(top),
        spread=_spread(top),
        rollout=_rollout(top, exclusive),
        restart=_restart(top),
        exclusive=exclusive,
        untrusted=untrusted,
        kind=read_kind(top, runtime),
        build=optional_command(top, "build"),
        root=inner_path(top, "root", ".", "dist"),
        spa=top.flag("spa", False),
        release_command=optional_command(top, "release_command"),
        cron=read_cron(top),
        domains=read_domains(top),
        replicas_set=top.has("replicas"),
        deadline_set=(rollout := _section(top, "rollout", _ROLLOUT_KEYS)) is not None and rollout.has("deadline"),
        public=top.flag("public", False),
        is_private=not top.flag("public", True),
        hosted=hosted,
        stop=read_stop(top, runtime, exclusive),
        packages=read_packages(top),
        http=read_http(top),
        guard=read_guard(top),
        keeps_path=read_keep_path(top),
        also_install=read_also_install(top),
        raises_versions=top.flag("raise_versions", False),
        generated_secrets=_generated_secrets(top, env),
        shares_data_with=_shares_data_with(top),
    )
    if runtime == CONTAINER:
        manifest = container.with_container(top, manifest, health)
    return _completed(top, with_database(top, manifest))


def _completed(top: Section, manifest: Manifest) -> Manifest:
    """Check the keys against each other, and read those that depend on the rest."""
    if manifest.untrusted and (manifest.secrets or manifest.generated_secrets):
        raise mistake(
            top.node_of(next(filter(top.has, ("secrets", "generated_secrets", "database")))),
            "an app that can run on untrusted nodes cannot use secrets or a database",
            hint="remove `untrusted: true`, or use `untrusted: hosted` if your hosting provider may read them",
        )
    if manifest.public and manifest.kind is AppKind.WORKER:
        hint = "remove public, or use `kind: web`"
        raise mistake(top.node_of("public"), "public does not apply to a worker, which has no port", hint=hint)
    manifest = _with_url_variable(top, manifest) if top.has("url_variable") else manifest
    manifest = _with_bucket(top, manifest) if top.has("bucket") else manifest
    manifest = _with_autoscale(top, manifest) if top.has("autoscale") else manifest
    manifest = with_volumes(top, manifest) if top.has("volumes") else manifest
    manifest = with_folders(top, manifest) if top.has("folders") or top.has("node") else manifest
    if manifest.container is not None:
        container.check_mounts(top, manifest)
    manifest = with_network(top, manifest)
    check_published(top, manifest)
    manifest = with_listening(top, manifest)
    manifest = with_processes(top, manifest, manifest_of) if top.has("processes") else manifest
    return with_servers(top, manifest)


def _with_url_variable(top: Section, manifest: Manifest) -> Manifest:
    node = top.node_of("url_variable")
    if not isinstance(node, Scalar) or node.kind in (ScalarKind.FLAG, ScalarKind.NULL):
        hint = "for example, `url_variable: PUBLIC_URL`"
        raise mistake(node, "url_variable must be the name of a variable", why=f"got {describe(node)}", hint=hint)
    _check_variable(node, "url_variable")
    if manifest.runtime == STATIC:
        raise mistake(node, "a static site runs no code that could read url_variable", hint="remove `url_variable`")
    if manifest.untrusted or manifest.hosted:
        what = "an app that can run on untrusted or hosted nodes cannot use `url_variable`"
        hint = f"remove `untrusted`, or remove `url_variable` and set {node.text} in `env`"
        raise mistake(node, what, why="those nodes do not know the app's URLs", hint=hint)
    return replace(manifest, url_variable=node.text)


def _with_bucket(top: Section, manifest: Manifest) -> Manifest:
    node = top.node_of("bucket")
    if not isinstance(node, Scalar) or node.kind in (ScalarKind.FLAG, ScalarKind.NULL):
        hint = f"for example, `bucket: {manifest.name}-files`"
        raise mistake(node, "bucket must be the name of a bucket", why=f"got {describe(node)}", hint=hint)
    if not _BUCKET.fullmatch(node.text):
        raise mistake(node, f"invalid bucket name {node.text!r}", why=BUCKET_NAME_RULE)
    if manifest.runtime == STATIC:
        raise mistake(node, "a static site runs no code that could use a bucket", hint="remove `bucket`")
    if manifest.untrusted:
        hint = "remove `untrusted: true`, or use `untrusted: hosted` if your hosting provider may read the bucket"
        what = "an app that can run on untrusted nodes cannot use `bucket`"
        raise mistake(node, what, why="those nodes have no S3 port", hint=hint)
    if taken := [name for name in BUCKET_VARIABLES if name in dict(manifest.env) or name in manifest.secrets]:
        names = ", ".join(taken)
        raise mistake(node, f"`bucket` sets {names}", hint=f"remove {names} from env and secrets, or remove `bucket`")
    return replace(manifest, secrets=(*manifest.secrets, bucket_secret(manifest.name, node.text)))


def _shares_data_with(top: Section) -> tuple[str, ...]:
    if not top.has("shares_data_with"):
        return ()
    names = set()
    for item in items_of(top.node_of("shares_data_with"), "shares_data_with", 100):
        name = text_of(item, "shares_data_with")
        if not _NAME.fullmatch(name):
            hint = "for example, `shares_data_with: [shop]`"
            raise mistake(item, "shares_data_with must list names of apps", why=f"got {describe(item)}", hint=hint)
        names.add(name)
    return tuple(sorted(names))


def _with_autoscale(top: Section, manifest: Manifest) -> Manifest:
    autoscale = read_autoscale(top, manifest, REPLICAS_MAX)
    return replace(manifest, autoscale=autoscale, replicas=autoscale.clamp(1))


def _untrusted(top: Section, exclusive: bool) -> tuple[bool, bool]:
    """Read `untrusted`. Return whether it is `true`, and whether it is `hosted`."""
    node = top.node_of("untrusted")
    if not top.has("untrusted") or (isinstance(node, Scalar) and node.kind is ScalarKind.FLAG):
        return top.flag("untrusted", False), False
    if not isinstance(node, Scalar) or node.text != "hosted":
        raise mistake(node, "untrusted must be true, false or hosted", why=f"got {describe(node)}")
    if exclusive:
        raise mistake(
            node,
            "an exclusive app cannot run on hosted nodes",
            why="the mesh cannot make sure that an untrusted node has stopped a replica",
            hint="remove `untrusted: hosted` or `exclusive: true`",
        )
    return False, True


def _name(top: Section) -> str:
    if not top.has("name"):
        raise mistake(top.node, "name is missing", hint="add a line such as `name: web`")
    node = top.node_of("name")
    name = text_of(node, "name")
    if not _NAME.fullmatch(name):
        raise mistake(
            node,
            f"invalid app name {name!r}",
            why="use 1 to 40 lowercase letters, digits and hyphens, starting and ending with a letter or digit",
        )
    return name


def _command(top: Section, runtime: str) -> str:
    if runtime == STATIC:
        if top.has("command"):
            raise mistake(
                top.node_of("command"),
                "a static site has no command",
                hint="remove `command`, or use `build` for a command that generates the files",
            )
        return ""
    if runtime == CONTAINER:
        return command_of(top.node_of("command"), "command", may_be_empty=True) if top.has("command") else ""
    if not top.has("command"):
        hint = "add a line such as `command: python app.py`, or `runtime: static` to serve files"
        raise mistake(top.node, "command is missing", hint=hint)
    return command_of(top.node_of("command"), "command")


def _runtime(top: Section) -> str:
    has_image = container.is_container(top)
    if not top.has("runtime"):
        return CONTAINER if has_image else "process"
    node = top.node_of("runtime")
    runtime = text_of(node, "runtime")
    if has_image != (runtime in RUNTIMES_OF_IMAGES):
        if has_image:
            raise mistake(node, f"runtime {runtime!r} does not apply to a container", hint="remove `runtime`")
        raise mistake(node, f"runtime {runtime} needs an image", hint="add `image: NAME` or `dockerfile: true`")
    if has_image:
        return CONTAINER
    if runtime in RUNTIMES_LATER:
        raise mistake(node, f"runtime {runtime} is not supported in this version", hint="use `runtime: process`")
    return choice_of(node, "runtime", RUNTIMES)


def _env(top: Section, runtime: str) -> Pairs:
    if not top.has("env"):
        return ()
    found = []
    for key, value in pairs_of(top.node_of("env"), "env", 200):
        is_free = _CONTAINER_VARIABLE.fullmatch(key.text) and not key.text.startswith(("FREECLOUD_", "SECRETS_DIR"))
        if runtime != CONTAINER or not is_free:
            _check_variable(key, "env")
        found.append((key.text, text_of(value, f"env.{key.text}", bytes_max=8192)))
    return tuple(sorted(found))


def _generated_secrets(top: Section, env: Pairs) -> tuple[str, ...]:
    names = _secrets(top, env, "generated_secrets")
    if both := sorted({*names} & {*_secrets(top, env)}):
        what = f"{both[0]} appears in both secrets and generated_secrets"
        raise mistake(top.node_of("generated_secrets"), what, hint="remove one of them")
    return names


def _secrets(top: Section, env: Pairs, key: str = "secrets") -> tuple[str, ...]:
    if not top.has(key):
        return ()
    names: list[str] = []
    for item in items_of(top.node_of(key), key, 100):
        name = text_of(item, key)
        assert isinstance(item, Scalar)
        _check_variable(item, key)
        if name in names:
            raise mistake(item, f"secret {name} is listed twice")
        if name in dict(env):
            raise mistake(item, f"{name} appears in both env and {key}", hint="remove one of them")
        names.append(name)
    return tuple(names)


def _check_variable(key: Scalar, where: str) -> None:
    if not _VARIABLE.fullmatch(key.text):
        raise mistake(
            key,
            f"invalid variable name {key.text!r} in {where}",
            why="use up to 128 letters, digits and underscores, not starting with a digit",
        )
    if key.text in _GIVEN or key.text.startswith("FREECLOUD_"):
        raise mistake(key, f"{key.text} in {where} is reserved by freecloud", hint="choose another name")


def _replicas(top: Section, exclusive: bool) -> int:
    replicas = top.integer("replicas", 1, 0, REPLICAS_MAX)
    if exclusive and replicas > 1:
        raise mistake(
            top.node_of("replicas"),
            "an exclusive app cannot have more than one replica",
            why="two copies must never run at once",
            hint="set `replicas: 1`",
        )
    return replicas


def _health_section(top: Section, runtime: str) -> Section | None:
    section = _section(top, "health", (*_HEALTH_KEYS, "command", "start_period"))
    if section is not None and runtime != CONTAINER:
        for key in filter(section.has, ("command", "start_period")):
            raise mistake(section.node_of(key), f"health.{key} applies only to containers", hint="use health.path")
    return section


def _health(section: Section | None, is_container: bool) -> Health:
    default = Health()
    if section is None:
        return default
    path = section.text("path", default.path, bytes_max=1024)
    has_command = is_container and not path
    if path and not re.fullmatch(r"/[!-~]*", path):
        raise mistake(
            section.node_of("path"),
            "health.path must start with / and contain only ASCII characters other than spaces",
            hint="for example, /health",
        )
    return Health(
        path=path,
        interval_s=section.duration_s("interval", default.interval_s, 0.1, 3600),
        timeout_s=section.duration_s("timeout", default.timeout_s, 0.05, 600 if has_command else 60),
        healthy_after=section.integer("healthy_after", default.healthy_after, 1, 100),
        unhealthy_after=section.integer("unhealthy_after", default.unhealthy_after, 1, 1000 if has_command else 100),
    )


def _constraints(top: Section) -> Pairs:
    if not top.has("constraints"):
        return ()
    found = []
    for key, value in pairs_of(top.node_of("constraints"), "constraints", 50):
        if not _LABEL.fullmatch(key.text):
            raise mistake(
                key,
                f"invalid label name {key.text!r}",
                why="use up to 63 letters, digits and . _ / -, starting and ending with a letter or digit",
            )
        found.append((key.text, text_of(value, f"constraints.{key.text}", bytes_max=255)))
    return tuple(sorted(found))


def _spread(top: Section) -> Spread:
    if not top.has("spread"):
        return Spread.ZONE
    return Spread(choice_of(top.node_of("spread"), "spread", [spread.value for spread in Spread]))


def _rollout(top: Section, exclusive: bool) -> Rollout:
    default = Rollout(max_unavailable=1, max_surge=0) if exclusive else Rollout(in_place=True)
    section = _section(top, "rollout", _ROLLOUT_KEYS)
    if section is None:
        return default
    rollout = Rollout(
        max_unavailable=section.integer("max_unavailable", default.max_unavailable, 0, REPLICAS_MAX),
        max_surge=section.integer("max_surge", default.max_surge, 0, REPLICAS_MAX),
        deadline_s=section.duration_s("deadline", default.deadline_s, 1, 24 * 3600),
        rollback=section.flag("rollback", default.rollback),
        in_place=default.in_place and not section.has("max_unavailable") and not section.has("max_surge"),
    )
    if exclusive and rollout.max_surge > 0:
        raise mistake(
            section.node_of("max_surge"),
            "rollout.max_surge must be 0 for an exclusive app",
            why="two copies must never run at once",
            hint="set `max_surge: 0`",
        )
    if rollout.max_surge == 0 and rollout.max_unavailable == 0:
        raise mistake(
            section.node,
            "the rollout could never replace a replica",
            why="max_unavailable and max_surge are both 0",
            hint="set `max_surge: 1` to start each new replica before stopping an old one",
        )
    return rollout


def _restart(top: Section) -> Restart:
    section = _section(top, "restart", container.RESTART_KEYS)
    default = Restart()
    if section is None:
        return default
    low, high = default.backoff_min_s, default.backoff_max_s
    if section.has("backoff"):
        low, high = duration_range_of(section.node_of("backoff"), "restart.backoff", 0.1, 3600)
    return Restart(low, high, _give_up_after(section))


def _give_up_after(section: Section) -> int:
    if not section.has("give_up_after"):
        return 0
    node = section.node_of("give_up_after")
    if isinstance(node, Scalar) and node.text == "none":
        return 0
    return integer_of(node, "restart.give_up_after", 1, 1000)


def _section(top: Section, key: str, known: tuple[str, ...]) -> Section | None:
    node: Node = top.node_of(key)
    return Section(node, key, known) if top.has(key) else None
