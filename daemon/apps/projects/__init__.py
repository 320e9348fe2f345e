"""Compose projects and apps with processes: their members, the order of a deploy, and its lock.

It also derives the manifests of an app's processes.
"""

LOCK_PREFIX = "project:"
"""With a project's name, the internal secret that exists while a client changes the project."""

CHECKPOINTS_PREFIX = "checkpoints:"
"""With the name of a project or an app, the internal secret that holds its checkpoints."""

RESTORE_PREFIX = "restore:"
"""With the name of a project or an app, the internal secret that exists until its restore has ended."""

UNCONFIRMED_PREFIX = "unconfirmed:"
"""With a clone's name, the internal secret that lists the secrets which its owner has yet to confirm."""

RECORD_PREFIX = "project-record:"
"""With a project's name, the internal secret that holds what its manifests do not say."""

UNFINISHED_PREFIX = "unfinished:"
"""With an app's name, the internal secret that exists until its processes have followed its release."""
