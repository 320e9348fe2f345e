"""Alias of `daemon.sql.importing.child` at its old path.

A daemon of an earlier release that is still running after a package upgrade starts its child process by this name.
"""

from daemon.sql.importing.child import main

if __name__ == "__main__":
    main()
