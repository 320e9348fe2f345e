"""Decides which mounts become volumes and which app owns each, so that no edit of a file strands data silently.

Services that share a volume form a group, and one app of the group owns all of its volumes. A volume that exists keeps
its owner, even when that service no longer mounts it. An edit that cannot keep a volume in use is refused.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from daemon.apps.compose.file_mounts import is_scaled, kept_files
from daemon.apps.compose.keys import EXTENSION
from daemon.apps.compose.mounts import target_of
from daemon.apps.compose.names import anonymous_volume, app_name, file_volume
from daemon.apps.compose.nodes import Node
from daemon.apps.compose.plan import EXTERNAL_PREFIX, Facts, FolderUse, Import, Question
from daemon.apps.compose.problems import Report
from daemon.apps.compose.project import BIND_KINDS, Mount, MountKind, Project, Service
from daemon.apps.compose.settings import Settings
from daemon.apps.compose.shared import SharedMounts, Use
from scheduler.manifest.image_volumes import is_for_found_data
from scheduler.manifest.manifest import Manifest

_NAMED = (MountKind.NAMED, MountKind.EXTERNAL)
_WITHOUT_CONTENT = (MountKind.ELSEWHERE, MountKind.EXTERNAL, MountKind.NEW_FOLDER)
_IN_SOURCE = (MountKind.FOLDER, MountKind.NEW_FOLDER)


def mounted(manifest: Manifest) -> dict[str, tuple[str, str]]:
    """Return the owner and the name of the volume at each path of an app."""
    shared = manifest.container.mounts if manifest.container else ()
    own = {volume.path: (manifest.name, volume.name) for volume in manifest.volumes if volume.path}
    return own | {mount.path: (mount.app, mount.volume) for mount in shared}


def parents(path: str) -> list[str]:
    """List the folders that contain a normalized path, nearest first."""
    parts = path.split("/")
    found = ["/".join(parts[:end]) for end in range(len(parts) - 1, 0, -1)]
    return found if parts[0] in ("", ".", "..", "~") else [*found, "."]


class VolumePlan:
    """The volumes and files of a project's services."""

    def __init__(self, project: Project, facts: Facts, report: Report) -> None:
        self._project = project
        self._facts = facts
        self._report = report
        self._by_app = {service.app: service for service in project.services.values()}
        self._existing = {app: set(names) for app, names in facts.volumes.items() if names and self._is_ours(app)}
        self.questions: list[Question] = []
        self.emptied: list[Question] = []
        self._imported: dict[str, str] = {}  # folders by volume
        self._uses: dict[str, list[Use]] = {}  # by volume
        self._shipped: list[Use] = []
        self._shared = SharedMounts(facts, report)
        self.new_folders: list[str] = []
        self._classify()
        self._owners = self._choose_owners()
        self._check_nesting()
        if not facts.may_detach:
            self._check_replacements()
        self._check_empty_volumes()

    def settings(self, service: Service) -> Settings:
        """Return `volumes`, `mounts`, `files`, `folders` and `node`."""
        volumes: dict[str, Node] = {}
        mounts: dict[str, Node] = {}
        for name, uses in sorted(self._uses.items()):
            owner, first = self._owners[name], uses[0][1]
            own = sorted((mount for user, mount in uses if user is service), key=lambda mount: mount.target)
            main = next((mount for mount in own if not mount.read_only), None) if owner == service.app else None
            if owner == service.app:
                node = (main or first).node
                options = next((mount.options.entries() for _, mount in uses if mount.options), {})
                volumes[name] = node.made({"path": node.made(main.target if main else "none"), **options})
            for mount in own:
                if mount is not main:
                    mounts[mount.target] = mount.node.made(f"{owner}/{name}{':ro' * mount.read_only}")
        targets: dict[str, list[Node]] = {}
        for user, mount in self._shipped:
            if user is service:
                targets.setdefault(mount.source, []).append(mount.node.made(mount.target))
        files = {path: each[0].made(each) if each[1:] else each[0] for path, each in sorted(targets.items())}
        sections = {"volumes": volumes, "mounts": mounts, "files": files}
        made = {key: service.node.at("volumes").made(entries) for key, entries in sections.items() if entries}
        return made | self._shared.settings(service, self._group(service))

    def _group(self, service: Service) -> list[Service]:
        """Return the services that must run on one node with this one, because their volumes have one owner."""
        users = [(self._owners[name], user) for name, uses in self._uses.items() for user, _ in uses]
        users += [(owner, self._by_app[owner]) for owner in self._owners.values() if owner in self._by_app]
        owners = {owner for owner, user in users if user is service}
        return [service, *(user for owner, user in users if owner in owners)]

    def imports(self, service: Service) -> tuple[Import, ...]:
        folders = sorted(self._imported.items())
        return tuple(Import(folder, service.app, name) for name, folder in folders if self._owners[name] == service.app)

    def folders(self) -> list[str]:
        """List the folders of the source that are volumes or shared, also the volumes of inactive services."""
        inactive = {mount.source for mount in self._project.inactive_folders if self._holders(mount.volume)}
        volumes = {mount.source for _, mount in self._all_uses() if mount.kind in _IN_SOURCE}
        return sorted(inactive | volumes | self._shared.in_source())

    def note_unused(self, manifests: list[Manifest]) -> None:
        """Name the project's volumes that none of these manifests mounts."""
        used = {volume for manifest in manifests for volume in mounted(manifest).values()}
        for app, deployed in self._facts.apps.items():  # a service's next release inherits these
            used.update((app, each.name) for each in deployed.volumes if is_for_found_data(each))
        for app in self._project.inactive_apps & self._facts.apps.keys():
            used.update(mounted(self._facts.apps[app]).values())
        for app, names in sorted(self._existing.items()):
            for name in sorted(names):
                if (app, name) in used:
                    continue
                if self._may_be_foreign(app):
                    what = f"no service mounts the volume {app}/{name}"
                    self._report.note(None, f"{what}; its app was removed, and may have belonged to another project")
                else:
                    cure = f"its data stays until `freecloud volumes rm {app}/{name}`"
                    self._report.note(None, f"warning: no service mounts the volume {app}/{name} any more; {cure}")

    def _is_ours(self, app: str) -> bool:
        """Return whether an app's volumes are the project's. Of a removed app, only the name is left to tell by."""
        if app in self._by_app:
            return True
        if manifest := self._facts.apps.get(app):
            return project_of(manifest) == self._project.name
        projects = {self._project.name, *map(project_of, self._facts.apps.values())}
        return max((name for name in projects if app.startswith(f"{name}-")), key=len, default="") == self._project.name

    def _may_be_foreign(self, app: str) -> bool:
        """Return whether only its name links a removed app to the project, as blog-staging-db does to blog."""
        known = (self._by_app, self._project.inactive_apps, self._facts.apps)
        borrowed = (owner for each in self._facts.apps.values() for owner, _ in mounted(each).values())
        return not any(app in apps for apps in known) and app not in borrowed

    def _holders(self, volume: str) -> list[str]:
        return sorted(app for app, names in self._existing.items() if volume in names)

    def _all_uses(self) -> Iterator[Use]:
        return (use for uses in self._uses.values() for use in uses)

    def _settle_binds(self) -> set[str]:
        """Return the paths that are folders of a node or are refused, and so become neither volumes nor files."""
        by_source: dict[str, list[Use]] = {}
        for service in self._project.services.values():
            for mount in (each for each in service.mounts if each.kind in BIND_KINDS):
                by_source.setdefault(mount.source, []).append((service, mount))
        settled = set()
        for source, uses in by_source.items():
            holders = self._holders(volume := uses[0][1].volume)
            is_shipped = any(self._was_shipped(*use) for use in uses)
            kept_as = f"the volume {holders[0]}/{volume}" if holders else "shipped with each deploy" * is_shipped
            if self._shared.take(uses, kept_as=kept_as):
                settled.add(source)
                continue
            for node, mount in ((mount.node, mount) for _, mount in uses):
                if mount.obstacle:
                    self._report.refuse(node.place, node.key, *mount.obstacle)
                    settled.add(source)
        return settled

    def _classify(self) -> None:
        by_volume: dict[str, list[Use]] = {}
        settled = self._settle_binds()
        anonymous: dict[str, list[Mount]] = {}  # by service
        for service in self._project.services.values():
            inherited = {
                each.target: replace(each, read_only=each.read_only or is_read_only)
                for source, is_read_only in service.volumes_from
                for each in anonymous.get(source, ())
                if each.target not in _taken_paths(service)
            }
            own = (each for each in self._image_volumes(service) if each.target not in inherited)
            listed = [each for each in service.mounts if each.kind not in BIND_KINDS or each.source not in settled]
            kept = kept_files(service, listed, self._facts, self._report)
            for mount in (*listed, *kept, *inherited.values(), *own):
                if mount.kind is MountKind.ANONYMOUS:
                    mount = replace(mount, volume=mount.volume or self._anonymous(service, mount.target))
                    anonymous.setdefault(service.name, []).append(mount)
                (by_volume.setdefault(mount.volume, []) if mount.volume else self._shipped).append((service, mount))
        for name, uses in by_volume.items():
            named = [mount for _, mount in uses if mount.kind in _NAMED]
            if other := next((mount for mount in named if mount.source != named[0].source), None):
                what = f"the volumes {named[0].source} and {other.source} would both be called {name}"
                self._report.refuse(other.node.place, other.node.key, what, "rename the newer one")
            if uses[0][1].kind in _IN_SOURCE and self._is_shipped(name, uses):
                self._shipped += uses
            else:
                self._uses[name] = uses

    def _image_volumes(self, service: Service) -> Iterator[Mount]:
        """Yield a mount for each VOLUME of the image. While the image is unknown, keep those of the last deploy."""
        image, deployed = self._facts.images.get(service.name), self._facts.apps.get(service.app)
        if image is not None:
            paths = {target_of(service.node.made(f"/{path}")) for path in image.volumes}
        else:
            before = mounted(deployed) if deployed else {}
            paths = {path for path, (_, name) in before.items() if name == self._anonymous(service, path)}
        for path in sorted(paths - _taken_paths(service)):
            if is_scaled(service, self._facts) and not self._holders(self._anonymous(service, path)):
                what = f"{service.name} has several replicas, so the image's VOLUME {path} is empty in each release"
                self._report.note(service.node.place, what)
            else:
                yield Mount(MountKind.ANONYMOUS, "", path, False, "", service.node)

    def _anonymous(self, service: Service, target: str) -> str:
        """Name an anonymous volume. A service that took over another app's name also takes over its volumes."""
        own, inherited = (
            anonymous_volume(app, target) for app in (app_name(self._project.name, service.name), service.app)
        )
        return inherited if self._holders(inherited) and not self._holders(own) else own

    def _is_shipped(self, volume: str, uses: list[Use]) -> bool:
        """Decide whether a folder of the source is copied for each run, or is a volume."""
        mount = uses[0][1]
        folder, choice = mount.source, self._facts.folders.get(mount.source)
        if mount.kind is MountKind.NEW_FOLDER:
            self._check_empty(volume, uses)
            return False
        if choice is FolderUse.EMPTY:  # that answer was for a folder without content
            choice = None
        if choice is None and any(self._was_shipped(user, each) for user, each in uses):
            is_answered = all(each.read_only or self._was_shipped(user, each) for user, each in uses)
            choice = FolderUse.SHIP if is_answered or self._holders(volume) else None
        if self._holders(volume) and choice is not FolderUse.SHIP:
            what = f"{folder} is already the volume {self._holders(volume)[0]}/{volume}, and is not uploaded again"
            cure = f"`--ship-folder {folder}` sends it with each deploy instead"
            self._report.note(mount.node.place, f"{what}; {cure}, and `freecloud volumes import` refills the volume")
            return False
        if choice is FolderUse.IMPORT:
            self._imported[volume] = folder
            return False
        if choice is None and not all(each.read_only for _, each in uses):
            services = tuple(dict.fromkeys(user.name for user, _ in uses))
            self.questions.append(Question(folder, services, mount.target, mount.node.place))
        elif writer := next((each for _, each in uses if not each.read_only), None):
            self._report.note(writer.node.place, f"{folder} is copied for each run, so changes to it are lost")
        return True

    def _check_empty(self, volume: str, uses: list[Use]) -> None:
        """Keep code that is absent from one checkout, such as unbuilt output, from becoming a volume unnoticed."""
        node, folder = uses[0][1].node, uses[0][1].source
        deployed = [each.container for app in self._by_app if (each := self._facts.apps.get(app))]
        shipped = {source for container in deployed if container for _, source in container.files}
        if folder in shipped or self._facts.folders.get(folder) is FolderUse.SHIP:
            hint = "build or restore it; if it is no longer needed, remove the mount or mount a named volume"
            self._report.refuse(node.place, node.key, f"{folder} is to be shipped, but is missing or empty", hint)
        elif all(each.read_only for _, each in uses):
            state = "stays" if self._holders(volume) else "becomes"
            what = f"warning: {folder} is missing or empty, so it {state} a volume that no service writes to"
            self._report.note(node.place, f"{what}; once it has content, deploy with `--ship-folder {folder}`")

    def _was_shipped(self, service: Service, mount: Mount) -> bool:
        deployed = self._facts.apps.get(service.app)
        return bool(deployed and deployed.container and (mount.target, mount.source) in deployed.container.files)

    def _choose_owners(self) -> dict[str, str]:
        """Return the app that owns each volume."""
        holders = {name: self._holder(name, uses) for name, uses in self._uses.items()}
        groups: list[tuple[set[str], list[str]]] = []  # apps and volumes
        for name, uses in sorted(self._uses.items()):
            apps, names = {user.app for user, _ in uses} | {holders[name]} - {""}, [name]
            for group in [group for group in groups if group[0] & apps]:
                groups.remove(group)
                apps, names = apps | group[0], group[1] + names
            groups.append((apps, names))
        owners: dict[str, str] = {}
        for apps, names in groups:
            held = sorted({holders[name] for name in names} - {""})
            if len(held) > 1:
                self._refuse_joining(names, holders)
            owners |= dict.fromkeys(names, held[0] if held else min(apps, key=self._rank))
        return owners

    def _rank(self, app: str) -> tuple[bool, bool, bool, str]:
        """Prefer an owner that already has volumes, and that is likely to stay in the project."""
        service = self._by_app[app]
        return app not in self._existing, bool(service.node.get("profiles")), service.is_job, app

    def _holder(self, volume: str, uses: list[Use]) -> str:
        """Return the app that has this volume now, or "" if it is new or cannot be kept."""
        holders, node = self._holders(volume), uses[0][1].node
        users = [user.app for user, _ in uses]
        before = {each for app in users if app in self._facts.apps for each in mounted(self._facts.apps[app]).values()}
        likely = (
            [app for app in holders if (app, volume) in before]
            or [app for app in holders if app in users]
            or [app for app in holders if app in self._by_app]
            or holders[:1]
        )
        if len(likely) > 1:
            hint = "delete all but one with `freecloud volumes rm`"
            self._report.refuse(node.place, node.key, f"{' and '.join(likely)} each have a volume {volume}", hint)
        elif likely and self._may_be_foreign(likely[0]) and uses[0][1].kind in _NAMED:
            self._refuse_namesake(likely[0], volume, uses[0])
        elif likely and likely[0] not in self._by_app:
            fresh_start = f"stop its apps and run `freecloud volumes rm {likely[0]}/{volume}`"
            self._refuse_orphan(node, likely[0], volume, uses[0][0], fresh_start)
        return likely[0] if likely and likely[0] in self._by_app else ""

    def _refuse_namesake(self, app: str, volume: str, use: Use) -> None:
        service, node = use[0], use[1].node
        what = f"the removed app {app} left the volume {app}/{volume}, which may belong to this project or to another"
        hint = (
            f"to start empty and leave it alone, give {node.shown[:80]} another `name` under the top-level `volumes`; "
            f"if it is this project's data, add `{EXTENSION}: {{name: {app}}}` to {service.name}"
        )
        self._report.refuse(node.place, node.key, what, hint)

    def _refuse_orphan(self, node: Node, app: str, volume: str, service: Service, fresh_start: str) -> None:
        hint = f"to keep it, add `{EXTENSION}: {{name: {app}}}` to {service.name}; to start empty, {fresh_start}"
        for name in self._project.inactive:
            hint = f"add a profile of {name} with --profile" if app_name(self._project.name, name) == app else hint
        what = f"the data is in the volume {app}/{volume}, and no service becomes the app {app} any more"
        self._report.refuse(node.place, node.key, what, hint)

    def _refuse_joining(self, names: list[str], holders: dict[str, str]) -> None:
        held = sorted(f"{holders[name]}/{name}" for name in names if holders[name])
        node = next(
            self._uses[name][-1][1].node
            for name in names
            if {user.app for user, _ in self._uses[name]} != {holders[name]}
        )
        what = (
            f"services that share a volume need one owner for all of their volumes, but {', '.join(held)} have several"
        )
        hint = (
            "keep one app's volumes; for each other one, stop its apps, run `freecloud volumes export` and "
            "`freecloud volumes rm`, deploy, and run `freecloud volumes import`"
        )
        self._report.refuse(node.place, node.key, what, hint)

    def _check_nesting(self) -> None:
        """Report a path inside a folder that is a volume, because the two no longer show the same files."""
        folders = {uses[0][1].source: uses for uses in self._uses.values() if uses[0][1].kind in BIND_KINDS}
        for service, inner in (*self._all_uses(), *self._shipped):
            outer = next((each for each in parents(inner.source) if each in folders), None)
            if outer is None or inner.kind not in BIND_KINDS:
                continue
            what = f"{inner.source} is inside {outer}, which becomes a volume of its own"
            if inner.volume in self._uses and any(user is not service for user, _ in folders[outer]):
                hint = f"mount {outer} in both services, or use folders that do not overlap"
                self._report.refuse(inner.node.place, inner.node.key, what, hint)
            else:
                self._report.note(inner.node.place, f"{what}, so the two mounts do not share files")

    def _check_replacements(self) -> None:
        """Refuse an empty volume where a deployed app has data that nothing would mount afterwards."""
        for service, mount in self._all_uses():
            if self._holders(mount.volume) or mount.volume in self._imported:
                continue
            if deployed := self._facts.apps.get(service.app):
                owner, old = mounted(deployed).get(mount.target, ("", ""))
                if old in self._existing.get(owner, ()) and old not in self._uses:
                    what = f"{mount.target} would be empty, because its data is in the volume {owner}/{old}"
                    hint = (
                        f"to keep it, mount a named volume that has `name: {old}`; "
                        "to start empty, add --detach-data, which keeps the old volume"
                    )
                    self._report.refuse(mount.node.place, mount.node.key, what, hint)
            elif mount.kind in (MountKind.ANONYMOUS, MountKind.KEPT_FILE):  # the service may have been renamed
                name_volume = anonymous_volume if mount.kind is MountKind.ANONYMOUS else file_volume
                for app in sorted(self._facts.apps.keys() - self._by_app.keys() - self._project.inactive_apps):
                    if (old := name_volume(app, mount.target)) in self._existing.get(app, ()):
                        self._refuse_orphan(mount.node, app, old, service, "add --detach-data")

    def _check_empty_volumes(self) -> None:
        """Ask before a mount that may have content under Docker becomes a new volume. That volume is the record."""
        deployed = {volume for each in self._facts.apps.values() for volume in mounted(each).values()}
        for name, uses in self._uses.items():
            mount, full_name = uses[0][1], f"{self._owners[name]}/{name}"
            is_new = not self._holders(name) and (self._owners[name], name) not in deployed
            writes = not all(each.read_only for _, each in uses)
            if is_new and mount.kind in (MountKind.ELSEWHERE, MountKind.NEW_FOLDER):
                self.new_folders.append(mount.source)
            is_docker_default = mount.is_missing and writes
            if is_new and mount.kind in _WITHOUT_CONTENT and not is_docker_default:
                self._ask_to_start_empty(uses, full_name)
            if mount.kind is MountKind.NEW_FOLDER and writes:
                what = f"the folder {mount.source} is not shared with the container, which gets the volume {full_name}"
                cure = "`freecloud volumes import` and `freecloud volumes export` copy files in and out"
                share = f"on a node, `--share-folder {mount.source}` mounts the real folder"
                self._report.note(mount.node.place, f"{what} instead; {cure}; {share}")

    def _ask_to_start_empty(self, uses: list[Use], volume: str) -> None:
        mount = uses[0][1]
        key = EXTERNAL_PREFIX + mount.source if mount.kind is MountKind.EXTERNAL else mount.source
        services = tuple(dict.fromkeys(user.name for user, _ in uses))
        question = Question(key, services, mount.target, mount.node.place, volume)
        choice = self._facts.folders.get(key)
        if choice is FolderUse.EMPTY or (choice is FolderUse.IMPORT and mount.kind is MountKind.NEW_FOLDER):
            self.emptied.append(question)
        else:
            self.questions.append(question)


def project_of(manifest: Manifest) -> str:
    return manifest.container.project if manifest.container else ""


def _taken_paths(service: Service) -> set[str]:
    """Return the paths at which the compose file mounts something."""
    tmpfs = service.settings.get("tmpfs")
    taken = {"/", *(mount.target for mount in service.mounts)}
    taken |= {item.text().partition(":")[0] for item in (tmpfs.items() if tmpfs else ())}
    if (volumes := service.overrides.get("volumes")) and isinstance(volumes.value, dict):
        paths = (each.get("path") if isinstance(each.value, dict) else each for each in volumes.value.values())
        taken |= {path.value for path in paths if path is not None and isinstance(path.value, str)}
    for key in ("mounts", "folders"):
        if (mounts := service.overrides.get(key)) and isinstance(mounts.value, dict):
            taken |= set(mounts.value)
    return taken
