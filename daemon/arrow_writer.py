"""Alias of `daemon.sql.arrow_writer` at its old path.

A daemon of the previous release that is still running after a package upgrade starts its child process by this name.
"""

from daemon.sql.arrow_writer import main

if __name__ == "__main__":
    main()
