"""Combines an app's manifest with its stored settings, to give the manifest of its next release. No I/O.

Stored settings come from `apps set`, `apps unset` and the dashboard's wizard. A release holds them beside the text of
its app.yaml, and the next release inherits them from the current one. A deploy drops those that its app.yaml names,
unless the user has not written that file, because it was detected or comes from the catalog.

The argument `kept` has further settings to inherit: the access rules that are in force although a rollback undid them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from consensus.ledger.records import Release
from mesh.dataclass import dataclass
from mesh.errors import ManifestError, MissingError, UsageError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.findings import with_earlier_findings
from scheduler.manifest.flat_yaml import check_key, unflatten
from scheduler.manifest.found_volumes import inherit_volumes
from scheduler.manifest.image_volumes import with_inherited
from scheduler.manifest.manifest import DETECTED, Installed, Manifest, Origin, decode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.redeploys import carried_settings, with_settings
from scheduler.manifest.resources import as_detected

Stored = dict[str, str | None]
"""Values by key. None removes a key that the manifest has."""

Kept = Mapping[str, str] | None

SUSPECTS_MAX = 10


@dataclass(frozen=True, slots=True)
class Joining:
    """The process that a deploy of its main app was asked for, as with `deploy --process`."""

    app: str
    edits: Mapping[str, str | None]  # new stored settings of that app


@dataclass(frozen=True, slots=True)
class Draft:
    """The next release of an app, before it is proposed."""

    manifest: Manifest
    text: str  # of `manifest`, with the stored settings applied
    written: AppYaml  # the app.yaml alone, which the release stores
    base: Release | None  # the app's current release; the draft is valid only as its successor
    notices: tuple[str, ...] = ()
    joining: Joining | None = None
    removed: Release | None = None  # without a base, the last release of the removed app whose data it gets


def draft_deploy(
    file: AppYaml, base: Release | None, unedited: AppYaml | None = None, *, kept: Kept = None, has_run: bool = True
) -> Draft:
    """Draft a deploy. If `unedited` is given, the differences between it and `file` become stored settings.

    Args:
        has_run: Whether the app has ever run. If so, a detected manifest keeps its data and secrets.

    Raises:
        ManifestError: The text is invalid.
        UsageError: It contradicts a stored setting, or cannot keep the app's data.
    """
    if base is not None and has_run and DETECTED.search(file.text):
        draft = _draft_redeploy(file, base, unedited, _stored_in(base, kept))
    else:
        draft = _draft_deploy(file, base, unedited, _stored_in(base, kept))
    if base is None or (installed := decode_manifest(base.manifest).installation) is None:
        return draft
    notice = f"this replaces {installed.title} from the catalog, so `freecloud catalog` no longer manages {base.app}"
    return replace(draft, notices=(*draft.notices, notice))


def _draft_redeploy(file: AppYaml, base: Release, unedited: AppYaml | None, inherited: Stored) -> Draft:
    """Draft the deploy of a detected manifest, with the database, the volumes and the secrets of `base`."""
    typed = {} if unedited is None else differences(unedited, file)
    name, carried = file.manifest.name, carried_settings(file, base, {**inherited, **typed})
    keys = ", ".join(carried)
    if carried:
        file = with_settings(name, file, carried)
        unedited = with_settings(name, unedited, carried) if typed and unedited is not None else None
    try:
        draft = _draft_deploy(file, base, unedited, inherited)
    except ManifestError as error:  # the text was valid without the carried settings
        what = f"the detected settings cannot keep these of {name}: {keys}"
        hint = f"deploy with an app.yaml, or first remove them with `freecloud apps unset {name} KEY`"
        raise UsageError(what, why=error.what, hint=hint, code="app.settings") from error
    if not carried:
        return draft
    return replace(draft, notices=(*draft.notices, f"keeping from release {base.number}: {keys}"))


def _draft_deploy(file: AppYaml, base: Release | None, unedited: AppYaml | None, inherited: Stored) -> Draft:
    manifest, text = file.manifest, file.text
    typed = {} if unedited is None else differences(unedited, file)
    if not inherited and not typed:
        return Draft(_with_inherited(_with_origins(manifest, text, {}), base), text, file, base)
    written = unedited if typed and unedited is not None else file
    flat = written.settings
    named = () if DETECTED.search(written.text) else flat
    dropped = [key for key in inherited if key in named and key not in typed]
    kept = {
        key: value
        for key, value in inherited.items()
        if key not in named and key not in typed and (value is not None or key in flat)
    }
    try:
        draft = _draft(manifest.name, written, kept | typed, base)
    except ManifestError as error:
        raise _contradiction(manifest.name, {**flat, **typed}, kept, error) from error
    notices = [f"app.yaml replaces the stored settings {', '.join(dropped)}"] if dropped else []
    notices += [f"keeping the stored values of {', '.join(kept)}"] if kept else []
    return replace(draft, notices=tuple(notices))


def draft_process(
    file: AppYaml, base: Release | None, main_app: str, edits: Mapping[str, str | None], *, kept: Kept = None
) -> Draft:
    """Draft the release of a process from the text that its main app gives it. The edits become stored settings."""
    stored = _stored_in(base, kept)
    if "volumes" in stored and "volumes" in file.settings:  # its own volumes outlast the main app's `volumes: {}`
        edits = {"volumes": stored["volumes"], **edits}
    edited = AppYaml(_combined(file.manifest.name, file.settings, dict(edits))) if edits else file
    draft = _draft_deploy(edited, base, file, stored)
    return replace(draft, manifest=replace(draft.manifest, main_app=main_app), written=file)


def draft_installed(
    file: AppYaml, base: Release | None, installed: Installed, values: Mapping[str, str], *, kept: Kept = None
) -> Draft:
    """Draft the release of a catalog entry. The stored settings, and these new ones, override its app.yaml.

    Raises:
        UsageError: The text contradicts a stored setting.
    """
    name, flat = file.manifest.name, file.settings
    stored = {key: value for key, value in _stored_in(base, kept).items() if value is not None or key in flat}
    try:
        draft = _draft(name, file, {**stored, **values}, base)
    except ManifestError as error:
        if not stored:
            raise UsageError(error.what, why=error.why, hint=error.hint, code=error.stable_code) from error
        raise _contradiction(name, {**flat, **values}, stored, error) from error
    return replace(draft, manifest=replace(draft.manifest, installation=installed))


def draft_change(
    base: Release, values: Mapping[str, str], unset: Iterable[str], remove: Iterable[str] = (), *, kept: Kept = None
) -> Draft:
    """Draft a release that has the source and the app.yaml of `base`, and other stored settings.

    Unsetting a stored value brings back that of app.yaml. A key or section in `remove` ends up absent in any case.

    Raises:
        UsageError: A key or a value is invalid.
        MissingError: A key to unset is not set.
    """
    written = AppYaml(base.manifest_text)
    flat, stored = written.settings, _stored_in(base, kept)
    removed = [key for wanted in dict.fromkeys(unset) for key in _matching(base.app, wanted, flat, stored)]
    restored = [key for key in removed if stored.get(key) is not None]
    stored = {key: value for key, value in (stored | dict.fromkeys(removed)).items() if key not in restored}
    for wanted in remove:
        check_key(wanted, may_be_section=True)
        keys = [key for key in {**flat, **stored} if wanted in (key, key.partition(".")[0])]
        removed += [key for key in keys if stored.get(key, "") is not None]
        stored = {key: value for key, value in stored.items() if key not in keys}
        stored |= {key: None for key in keys if key in flat}
    for key in values:
        check_key(key)
        if key in removed:
            raise UsageError(f"{key} cannot be both set and unset")
    try:
        draft = _draft(base.app, written, {**stored, **values}, base)
    except ManifestError as error:
        hint = error.hint
        if "replicas and autoscale" in error.what:
            hint = f"add `--unset {'autoscale' if 'replicas' in values else 'replicas'}`"
        raise UsageError(error.what, why=error.why, hint=hint, code=error.stable_code) from error
    before, is_detected = decode_manifest(base.manifest), bool(DETECTED.search(base.manifest_text))
    origin = Origin(before.origin.commit, before.origin.is_dirty, is_change=True)
    manifest = replace(draft.manifest, replicas_set="replicas" in values, origin=origin, commit=before.commit)
    manifest = replace(manifest, installation=before.installation, main_app=before.main_app)
    if before.uses_main_volumes and not manifest.volume_app and not manifest.discards_files:
        manifest = replace(manifest, uses_main_volumes=True)
    manifest = _with_same_defaults(_with_same_memory(manifest, before, (*values, *removed)), before)
    notices = []
    if back := [key for key in restored if key in flat]:
        source = "detection" if is_detected else "app.yaml"
        notices.append(f"{', '.join(back)}: the value from {source} applies again; unset it once more to remove it")
    named = [key for key in (*values, *removed) if key in flat and key not in restored]
    if named and not is_detected and before.installation is None:
        notices.append(f"app.yaml names {', '.join(named)}, so the next deploy undoes this; change it there too")
    return replace(draft, manifest=manifest, notices=tuple(notices))


def _draft(name: str, written: AppYaml, stored: Stored, base: Release | None) -> Draft:
    text = _combined(name, written.settings, stored)
    # The app keeps its number of replicas, and a stored number would undo `apps scale` at every deploy.
    lasting = sorted((key, value) for key, value in stored.items() if key != "replicas" or value is None)
    manifest = _with_origins(replace(parse(text), stored=tuple(lasting)), written.text, stored)
    return Draft(_with_inherited(manifest, base), text, written, base)


def _with_inherited(manifest: Manifest, base: Release | None) -> Manifest:
    if base is None:
        return manifest
    before = decode_manifest(base.manifest)
    manifest = inherit_volumes(manifest, before)
    return with_earlier_findings(with_inherited(manifest, before), before)


def _with_origins(manifest: Manifest, written: str, stored: Stored) -> Manifest:
    if not DETECTED.search(written):
        return manifest
    stated = {key for key, value in stored.items() if value is not None}
    deadline_set = manifest.deadline_set and bool(stated & {"rollout", "rollout.deadline"})
    return replace(manifest, resources=as_detected(manifest.resources, stated), deadline_set=deadline_set)


def _with_same_memory(manifest: Manifest, before: Manifest, changed: Iterable[str]) -> Manifest:
    """Keep the memory rule of a release that an older version stored, unless the change is about memory."""
    if manifest.runtime != before.runtime or any(key.startswith("resources.memory") for key in changed):
        return manifest
    return replace(manifest, resources=replace(manifest.resources, memory_use=before.resources.memory_use))


def _with_same_defaults(manifest: Manifest, before: Manifest) -> Manifest:
    """Keep the limits of a container that an older version stored, unless they would cap its new `ulimits`."""
    if manifest.container is None or before.container is None or manifest.container.ulimits:
        return manifest
    return replace(manifest, container=replace(manifest.container, docker_defaults=before.container.docker_defaults))


def _combined(name: str, flat: Mapping[str, str | None], stored: Stored) -> str:
    return unflatten(name, {key: value for key, value in {**flat, **stored}.items() if value is not None})


def _stored_in(release: Release | None, kept: Kept) -> Stored:
    return {} if release is None else {**dict(decode_manifest(release.manifest).stored), **(kept or {})}


def differences(unedited: AppYaml, edited: AppYaml) -> Stored:
    """Return the settings that a user has edited in a manifest."""
    try:
        old = unedited.settings
    except ManifestError:
        return {}  # the edits repaired the file, so the edited text takes its place
    new = edited.settings
    return {key: new.get(key) for key in {**old, **new} if old.get(key) != new.get(key)}


def _matching(app: str, wanted: str, flat: Mapping[str, str], stored: Stored) -> list[str]:
    """Return the keys that unsetting a key or a section affects: the stored ones, or else those of the manifest."""
    check_key(wanted, may_be_section=True)
    keys = [key for key in {**flat, **stored} if wanted in (key, key.partition(".")[0])]
    found = [key for key in keys if stored.get(key) is not None] or [key for key in keys if key not in stored]
    if not found:
        raise MissingError(f"{wanted} is not set for {app}", hint=f"see `freecloud apps show {app}`")
    return found


def _contradiction(name: str, flat: Mapping[str, str | None], kept: Stored, error: ManifestError) -> UsageError:
    """Name the stored settings that do not fit a new manifest."""
    by_entry = [key for key in kept if key.rpartition(".")[2] in error.what]
    by_section = [key.partition(".")[0] for key in kept if key.partition(".")[0] in error.what]
    for suspect in list(dict.fromkeys((*by_entry, *by_section)))[:SUSPECTS_MAX]:
        rest = {key: value for key, value in kept.items() if suspect not in (key, key.partition(".")[0])}
        try:
            parse(_combined(name, flat, rest))
        except ManifestError:
            continue
        keys = [key for key in kept if key not in rest]
        break
    else:
        keys = list(kept)
    if all(kept[key] is None for key in keys):
        hint = f"give it a value with `freecloud apps set {name}`, or deploy with an app.yaml"
    else:
        hint = f"run `freecloud apps unset {name} {' '.join(key for key in keys if kept[key] is not None)}` first"
    what = f"the manifest contradicts the stored settings of {name} ({', '.join(keys)})"
    return UsageError(what, why=error.what, hint=hint, code="app.settings")
