"""The daemon's part of whole-mesh backups. It is imported on first use."""

MARKER = "backup:restore"
"""The hidden secret that holds the archive's id, its finished sections and its node while a restore is unfinished."""

MANUAL = "backup:manual"
"""The hidden secret that holds the time of the last complete `backup create`, in Unix milliseconds."""

MANUAL_LEVEL = 31
"""An older node would report that secret as one that its backups leave out."""
