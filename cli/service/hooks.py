"""Commands that the unit runs before and after the daemon. Installed units name them, so they must keep working.

wait-for-addresses IP...                     wait, early in a boot, until this machine has these addresses
stop-apps-at-shutdown HOME --system|--user   stop the apps gracefully if the service manager is shutting down
"""

from __future__ import annotations

import errno
import socket
import sys
import time
from collections.abc import Sequence
from pathlib import Path

BOOT_S = 180.0
"""An address that is still missing this long after the boot is left to the daemon, which moves or keeps waiting."""


def has_address(host: str) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
            probe.bind((host, 0))
    except OSError as error:
        return error.errno != errno.EADDRNOTAVAIL
    return True


def wait_for_addresses(hosts: Sequence[str]) -> None:
    """Wait for DHCP, so that the daemon does not move to another address that happens to be assigned first."""
    while time.clock_gettime(time.CLOCK_BOOTTIME) < BOOT_S and not all(map(has_address, hosts)):
        time.sleep(0.5)


def stop_apps_at_shutdown(home: str, *, user: bool) -> bool:
    from cli.service.manager import Manager

    if not Manager(user=user).is_shutting_down():
        return True
    from cli.service.processes import stop_apps
    from daemon.config.home import Home

    return stop_apps(Home(Path(home)))


def main(arguments: Sequence[str]) -> int:
    match arguments:
        case ["wait-for-addresses", *hosts]:
            wait_for_addresses(hosts)
            return 0
        case ["stop-apps-at-shutdown", home, scope]:
            return 0 if stop_apps_at_shutdown(home, user=scope == "--user") else 1
    sys.stderr.write(__doc__ or "")
    return 2


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
