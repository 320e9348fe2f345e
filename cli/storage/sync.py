"""`freecloud storage sync`: make a local folder and a folder in a bucket the same, by transferring what differs.

Sizes are compared, then checksums, then modes and times, so an interrupted sync continues where it stopped.
"""

from __future__ import annotations

import argparse
import os
import stat
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from cli import confirmation, output
from cli.options import client_of
from cli.storage import file_uploads, local_tree, partials, paths
from cli.storage.attributes import Attributes, is_folder
from cli.storage.excludes import Excludes
from cli.storage.file_downloads import Downloads
from cli.storage.local_work import LocalWork
from cli.storage.object_store import ObjectStore
from cli.storage.parallel import Reached, try_each
from cli.storage.public import warn_of_withheld_uploads
from cli.storage.summary import Outcome, Summary
from cli.storage.sync_plan import DownPlan, Step, Sync, plan_down, plan_up
from daemon.base.sizes import format_size
from mesh.errors import FailedError, MissingError, NoQuorumError, UsageError

if TYPE_CHECKING:
    from cli.documents import SyncStep

SIGNS = {"upload": "+", "download": "+", "replace": "~", "remove": "-"}

DATA_MARKER = "freecloud-data.json"
NODE_KEY = "identity/node.pem"


def run(options: argparse.Namespace) -> int:
    sync = _begin(options)
    steps = _download(sync, options) if options.down else _upload(sync, options)
    sync.work.add_kept_to(sync.summary)
    verb = "download" if options.down else "upload"
    verb = f"would {verb}" if options.dry_run else f"{verb}ed"
    if not steps and not sync.summary.errors:
        verb = f"already up to date: {verb}"
    if sync.removed and not options.json:
        output.note(f"{'would delete' if options.dry_run else 'deleted'} {_deletion(sync, options, sync.removed)}")
    return sync.summary.finish(verb, is_json=options.json)


def _begin(options: argparse.Namespace) -> Sync:
    """Check the arguments and list the bucket."""
    if "" in (options.folder, options.prefix):  # an unset variable in a script
        raise UsageError(
            "DIR or --prefix is empty", hint="use `.` for the current folder, `--prefix /` for the whole bucket"
        )
    store, folder = ObjectStore(client_of(options), options.bucket), Path(options.folder)
    if not options.down and not folder.is_dir():
        raise UsageError(f"{folder} is not a folder", hint="check the path, or use --down to download it")
    prefix = ((options.prefix or local_tree.name_of(folder)).strip("/") + "/").lstrip("/")
    excludes = Excludes(options.exclude, (str(folder), prefix))
    if options.bucket == paths.BUCKET:
        paths.make_if_missing(store.client)
    objects = store.listing(prefix)
    if not objects:
        hint = f"see `freecloud storage ls --bucket {options.bucket}`"
        target = folder.resolve().name
        if not options.prefix and prefix != f"{target}/" and store.has_any(f"{target}/"):
            hint = f"{folder} leads to {target}, which is in the bucket; use `--prefix {target}` to sync with that"
            if not options.down:
                output.warn(f"syncing to the new folder {prefix}: {hint}")
        if options.down:  # a typing mistake must not empty the folder
            raise MissingError(f"no objects under {prefix or '/'!r} in bucket {options.bucket}", hint=hint)
    return Sync(store, folder, prefix, objects, excludes, Summary(), LocalWork(store, options), deletes=options.delete)


def _upload(sync: Sync, options: argparse.Namespace) -> list[Step]:
    steps = plan_up(sync)
    removals = [step for step in steps if step.action == "remove"]
    removes_files = not all(step.is_folder for step in removals)
    if removes_files and not any(names for _, _, names in os.walk(sync.folder)) and not sync.summary.errors:
        raise UsageError(  # it may be the mount point of a disk that is not mounted
            f"refusing to sync with --delete: {sync.folder} has no files",
            hint="to remove every object, use `freecloud storage rm --recursive`",
        )
    if options.dry_run:
        return _show(sync, options, steps)
    if sync.store.client.was_stale and options.delete:
        raise _no_quorum()
    _confirm(sync, options, steps)

    def send(step: Step, reached: Reached) -> Outcome:
        if step.source is None:
            sync.store.remove(step.key)
            return "removed"
        difference: file_uploads.Difference = "attributes" if step.outcome == "updated" else "content"
        return file_uploads.send(sync.store, step.source, sync.objects.get(step.key), difference, reached)[1]

    # Markers are stored first and removed last, so that no file is ever without the marker of its private folder.
    sources = [step.source for step in steps if step.source]
    stored_keys = _take(sync, options, [step for step in steps if step.source and step.is_folder], send)
    unmarked = file_uploads.held_back(sources, stored_keys)
    files = [step for step in steps if step.source and not step.is_folder]
    _take(sync, options, [step for step in files if not step.key.startswith(unmarked)], send)
    for are_folders in (False, True):
        some = [step for step in removals if step.is_folder is are_folders]
        if not _may_remove(sync, some):
            break
        _take(sync, options, some, send)
    warn_of_withheld_uploads(sync.store.client, options.bucket, (step.key for step in files))
    return steps


def _download(sync: Sync, options: argparse.Namespace) -> list[Step]:
    plan = plan_down(sync)
    _refuse_state_directories(plan.steps)
    _refuse_emptying(sync, plan.steps)
    if options.dry_run:
        return _show(sync, options, plan.steps)
    replaces = any(step.action == "replace" and not step.is_folder for step in plan.steps)
    if sync.store.client.was_stale and (options.delete or replaces):
        raise _no_quorum()
    _confirm(sync, options, plan.steps)
    steps = _without_kept_work(sync, plan.steps)
    markers = {path: sync.objects[key] for key, path in plan.places.items() if is_folder(sync.objects[key])}
    downloads = Downloads(sync.store, sync.folder, markers if plan.steps or plan.tree.partials else {}, sync.work)

    def get(step: Step, reached: Reached) -> Outcome:
        downloads.get(sync.objects[step.key], step.path, reached, is_same=step.outcome == "updated")
        return step.outcome

    with downloads.folders_prepared(sync.summary):
        removals = [step for step in steps if step.action == "remove"]
        if options.delete and not sync.summary.errors:
            _make_writable(plan, removals)
            removals = _clear_the_way(sync, options, plan, removals)
            downloads.prepare_folders()
        _take(sync, options, [step for step in steps if step.action != "remove"], get)
        if _may_remove(sync, removals) and not sync.summary.errors:
            _remove_partials(sync, plan)
            _remove_local(sync, options, removals)
            for path in (*(step.path for step in removals), *plan.tree.partials) if options.delete else ():
                _prune(path.parent, plan.folders)
    return plan.steps


def _without_kept_work(sync: Sync, steps: list[Step]) -> list[Step]:
    """Ask about the local work that these steps destroy, and leave out those that the user does not allow."""
    replaced = [step.path for step in steps if step.replaces_newer and step.action == "replace"]
    deleted = [step.path for step in steps if step.replaces_newer and step.action == "remove"]
    kept = sync.work.ask(replaced=replaced, deleted=deleted)
    return [step for step in steps if step.path not in kept]


def _confirm(sync: Sync, options: argparse.Namespace, steps: list[Step]) -> None:
    """List what the sync would destroy and ask about it, on a terminal if it is much, or if that is turned on."""
    removals = [step for step in steps if step.action == "remove" and not sync.summary.errors]
    is_much = len(removals) >= paths.MANY
    if not removals or not (confirmation.is_due(options) if is_much else confirmation.is_wanted(options)):
        return
    for step in removals:
        output.note(f"- {step.path if options.down else step.key}", as_is=True)
    output.note(f"would delete {_deletion(sync, options, removals)}")
    confirmation.require("Continue?")


def _deletion(sync: Sync, options: argparse.Namespace, removals: list[Step]) -> str:
    """Return a text such as "2 local files (3 KiB) and 1 folder from photos"."""
    sizes = [step.size_bytes for step in removals if not step.is_folder]
    files = f"{output.count(len(sizes), 'local file' if options.down else 'object')} ({format_size(sum(sizes))})"
    parts = [files] if sizes else []
    if folders := len(removals) - len(sizes):
        parts.append(output.count(folders, "folder"))
    return f"{' and '.join(parts)} from {sync.folder if options.down else f'bucket {sync.store.bucket}'}"


def _may_remove(sync: Sync, removals: list[Step]) -> bool:
    """Allow removals only if nothing has failed. Otherwise a file that was moved could be lost under both names."""
    if removals and sync.summary.errors:
        output.warn("--delete was not carried out, because not everything could be read or transferred")
        return False
    return True


def _show(sync: Sync, options: argparse.Namespace, steps: list[Step]) -> list[Step]:
    """Print the steps of a dry run."""
    removes = _may_remove(sync, [step for step in steps if step.action == "remove"])
    for step in steps:
        if removes or step.action != "remove":
            _record(sync, options, step, step.outcome)
    return steps


def _take(
    sync: Sync, options: argparse.Namespace, steps: list[Step], act: Callable[[Step, Reached], Outcome]
) -> set[str]:
    """Take steps in parallel, and record their outcomes and errors. Returns the keys of those that succeeded."""
    succeeded: set[str] = set()

    def report(result: tuple[Step, Outcome]) -> None:
        step, outcome = result
        succeeded.add(step.key)
        _record(sync, options, step, outcome)

    sizes = [step.size_bytes if step.outcome == "file" else 0 for step in steps]
    keys = [step.key for step in steps]
    sync.summary.errors += try_each(
        steps, lambda step, reached: (step, act(step, reached)), "done", report, sizes, keys
    )
    return succeeded


def _no_quorum() -> NoQuorumError:
    why = "this node has no quorum, so its listing of the bucket may be out of date"
    hint = "nothing was changed; to download what it has, use --down with an empty folder and without --delete"
    return NoQuorumError("refusing to delete or replace files", why=why, hint=hint)


def _refuse_state_directories(steps: list[Step]) -> None:
    """Raise UsageError if a step would remove or replace something in a node's state directory."""
    changed = {step.path if step.is_folder else step.path.parent for step in steps if step.action != "download"}
    folders = {each.resolve() for each in changed}
    for above in {above for folder in folders for above in (folder, *folder.parents)}:
        if os.access(above / NODE_KEY, os.F_OK) or os.access(above / DATA_MARKER, os.F_OK):
            raise UsageError(
                f"refusing to change {above}",
                why="it is a node's state directory or data directory",
                hint="nothing was changed; choose a folder that does not contain it",
            )


def _refuse_emptying(sync: Sync, steps: list[Step]) -> None:
    """Raise MissingError if files would be removed to match an upload without any, as of a disk that is not mounted."""
    if any(step.action == "remove" and not step.is_folder for step in steps) and all(
        is_folder(stored) and Attributes.of_object(stored) != Attributes() for stored in sync.objects.values()
    ):
        raise MissingError(
            f"refusing to sync with --delete: {sync.prefix or '/'!r} in bucket {sync.store.bucket} has no files",
            hint=f"see `freecloud storage ls --bucket {sync.store.bucket}`",
        )


def _make_writable(plan: DownPlan, removals: list[Step]) -> None:
    """Let the owner empty the read-only folders that are to be removed."""
    for folder in {parent for step in removals for parent in step.path.parents} - plan.folders:
        if (status := plan.tree.folders.get(folder)) and not status.st_mode & stat.S_IWUSR:
            with suppress(OSError):  # the removal reports the error
                folder.chmod(stat.S_IMODE(status.st_mode) | stat.S_IWUSR)


def _clear_the_way(sync: Sync, options: argparse.Namespace, plan: DownPlan, removals: list[Step]) -> list[Step]:
    """Remove the files that will become folders and the folders that will become files. Returns the other removals."""

    def is_in_the_way(path: Path) -> bool:
        return path in plan.folders or path in plan.files or not plan.files.isdisjoint(path.parents)

    for path in filter(is_in_the_way, plan.tree.partials):
        partials.remove_unused(path)
    first = [step for step in removals if is_in_the_way(step.path)]
    _remove_local(sync, options, first)
    for folder in reversed(plan.tree.folders):
        if folder not in plan.folders and is_in_the_way(folder):
            _prune(folder, plan.folders)
    return [step for step in removals if not is_in_the_way(step.path)]


def _remove_local(sync: Sync, options: argparse.Namespace, steps: list[Step]) -> None:
    def remove(step: Step, reached: Reached) -> Outcome:
        sync.work.require_unchanged(step.path, None)
        try:
            with suppress(FileNotFoundError):
                step.path.rmdir() if step.is_folder else step.path.unlink()
        except OSError as error:
            raise FailedError(f"cannot remove {step.path}", why=error.strerror or "") from error
        return "removed"

    _take(sync, options, steps, remove)


def _remove_partials(sync: Sync, plan: DownPlan) -> None:
    """Remove unfinished downloads. Without --delete, those of other files stay for another command to resume."""
    finished = {partials.stem_of(path) for path in plan.files} if plan.tree.partials else set()
    for path in plan.tree.partials:
        if sync.deletes or partials.stem_in(path) in finished:
            partials.remove_unused(path)


def _prune(folder: Path, kept: set[Path]) -> None:
    """Remove a folder and then its parents, while they are empty and not in `kept`."""
    with suppress(OSError):
        while folder not in kept:
            folder.rmdir()
            folder = folder.parent


def _record(sync: Sync, options: argparse.Namespace, step: Step, outcome: Outcome) -> None:
    """Count and print a step that was taken, or that a dry run would take."""
    sync.summary.add(outcome, step.size_bytes)
    if step.action == "remove":
        sync.removed.append(step)
    document: SyncStep = {
        "action": step.action,
        "key": step.key,
        "path": str(step.path),
        "size_bytes": step.size_bytes,
        "done": not options.dry_run,
    }
    if step.replaces_newer:
        document["replaces_newer"] = True
    if options.json:
        output.result(document)
    else:
        output.line(str(step.path) if options.down else step.key, mark=SIGNS[step.action])
    if step.replaces_newer:
        verb = "delete" if step.action == "remove" else "replace"
        output.warn(f"{f'would {verb}' if options.dry_run else f'{verb}d'} the newer local file {step.path}")
