"""Alias of `daemon.postgres.move_child` at its old path.

A daemon of an earlier release that is still running after a package upgrade starts its child process by this name.
"""

from daemon.postgres.move_child import main

if __name__ == "__main__":
    main()
