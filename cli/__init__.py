"""The `freecloud` command. It parses options, calls the daemon and prints the result.

The entry point is `cli.main`. Commands reach a running node only through its API and its SQL socket. The logic that
they share with the daemon's child processes is in `daemon`.
"""
