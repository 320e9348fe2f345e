"""Alias of `daemon.backup.schedule.child` at its old path.

A daemon of an earlier release that is still running after a package upgrade starts its child process by this name.
"""

from daemon.backup.schedule.child import main

if __name__ == "__main__":
    main()
