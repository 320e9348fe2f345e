"""Everything that a daemon does with a provider's credential: the dashboard's tasks, rotation, and waking nodes.

Each job runs in a child process of its own (`child`), so the daemon never holds a token or loads an HTTP client.
"""

RESTORED_LOGIN = "backup:login:"
"""The prefix of the internal secrets that mark a login as restored from a backup."""
