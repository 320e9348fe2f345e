"""The codes of errors about packages."""

UNKNOWN = "packages.unknown"
CONFLICT = "packages.conflict"
UNREACHABLE = "packages.unreachable"
DAMAGED = "packages.damaged"
DISABLED = "packages.disabled"

CANNOT_BE_HAD = (UNKNOWN, CONFLICT, UNREACHABLE, DISABLED)
"""After these, a runtime of `versions` falls back to the node's own."""
