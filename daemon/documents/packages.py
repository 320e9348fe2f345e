"""The locked packages of apps."""

from __future__ import annotations

from typing import TypedDict


class LockedPackage(TypedDict):
    """One exact package from conda-forge."""

    name: str  # Package name
    version: str  # Its version
    build: str  # Its build string
    sha256: str  # Hash of its archive
    size_bytes: int  # Size of its archive


class PackageLock(TypedDict):
    """The packages that a release gets on one kind of node."""

    platform: str  # conda's name for the nodes' architecture, such as linux-64
    runtimes: list[str]  # Keys of `versions` that these nodes download, because their own do not fit
    created_at: str  # Time when the packages were chosen (ISO 8601, UTC)
    warnings: list[str]  # Versions that were replaced by the nearest one, one sentence each
    packages: list[LockedPackage]  # With dependencies, sorted by name


class LockedDependency(TypedDict):
    """One exact package from PyPI or npm."""

    name: str  # Package name; for a nested npm package, its path below node_modules
    version: str  # Its version; `commit:ID` or `url:VERSION` for a Python package that is not from an index


class DependencyLock(TypedDict):
    """The versions that every node installs for one list of dependencies."""

    file: str  # The list's path, a lock file's name, a package manager, or `build` for what pip installs in the build
    packages: list[LockedDependency]  # With dependencies, sorted by name


class AppPackages(TypedDict):
    """The locked packages of an app's current release."""

    name: str  # App name
    release: int  # Number of the current release
    locks: list[PackageLock]  # Empty if no node has needed a download
    dependencies: list[DependencyLock]  # Empty before the first build, and if the source has lock files of its own
