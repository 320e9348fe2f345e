"""The `freecloud` command. It parses options, calls the daemon and prints the result.

The entry point is `cli.main`. Commands reach the daemon only through its API.
"""
