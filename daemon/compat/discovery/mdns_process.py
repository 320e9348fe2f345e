"""Alias of `daemon.cluster.discovery.mdns_process` at its old path.

A daemon of an earlier release that is still running after a package upgrade starts its child process by this name.
"""

from daemon.cluster.discovery.mdns_process import main

if __name__ == "__main__":
    main()
