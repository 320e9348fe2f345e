"""The public names of apps: custom domains, wildcard suffixes and their HTTPS certificates.

`ownership` (which app has which name) and `renewal` (which certificate to order when) decide without I/O.
`service.Domains` follows the ledger on every node and carries out those decisions on the leader. `issuer` runs one
order through `acme_client`, a child process. `certificates` reads the results and serves them by SNI.
"""
