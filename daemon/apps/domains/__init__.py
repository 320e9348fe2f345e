"""The public names of apps: custom domains, wildcard suffixes and their HTTPS certificates.

`daemon.apps.domains.service.Domains` follows the cluster state on every node. On the leader it also assigns names to
apps and orders certificates by ACME, in a child process.
"""
