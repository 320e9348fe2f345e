"""The route that lists the packages which are locked for an app."""

from __future__ import annotations

from daemon.api.operations import Call, Operation
from daemon.apps.packages.dependency_locks import locks_of
from daemon.apps.packages.locks import key_prefix
from daemon.base.clock import when
from daemon.documents.packages import AppPackages, DependencyLock, PackageLock
from scheduler.builds.lock_source import refresh_id
from scheduler.manifest.manifest import LANGUAGES


async def list_packages(call: Call) -> AppPackages:
    services, name = call.services, call.path("name")
    manifest, state = services.scheduler.manifest_of(name), services.ledger.state
    prefix, release = key_prefix(manifest.packages), state.releases[name, state.apps[name].current]
    locks: list[PackageLock] = []
    for key, lock in sorted(state.packages.locks.items()):
        owner, platform, *runtimes = key.split(" ")
        if owner == prefix:
            locks.append(
                {
                    "platform": platform,
                    "runtimes": [word for word in runtimes if word in LANGUAGES],
                    "created_at": when(lock.created_ms),
                    "warnings": list(lock.notes),
                    "packages": [
                        {
                            "name": file.parts[0],
                            "version": file.parts[1],
                            "build": file.parts[2],
                            "sha256": file.sha256.hex(),
                            "size_bytes": file.size_bytes,
                        }
                        for file in sorted(lock.files, key=lambda file: file.parts)
                    ],
                }
            )
    dependencies: list[DependencyLock] = [
        {"file": each.title, "packages": [{"name": key, "version": value} for key, value in each.versions.items()]}
        for each in locks_of(state, manifest.main_app or name, refresh_id(manifest.packages), release.bundle)
    ]
    return {"name": name, "release": release.number, "locks": locks, "dependencies": dependencies}


OPERATIONS = (
    Operation("GET", "/v1/apps/{name}/packages", "read", "List an app's locked packages", list_packages, AppPackages),
)
