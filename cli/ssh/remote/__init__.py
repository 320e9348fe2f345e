"""The code that `freecloud nodes add --ssh` and `freecloud upgrade` run on a machine, whatever is installed there.

These modules may import only the standard library and each other, with `from cli.ssh.remote.MODULE import NAME`.
"""

MODULES = ("processes", "installation", "node", "rollback", "agent")
"""In the order in which they are loaded. The last one has `serve`."""

UPGRADE_MODULES = (*MODULES, "daemons", "launchers", "checks", "switch", "upgrader")
