"""The worker process, to which the SQL process offloads long statements. See docs/design/sql.md.

Sessions use it through `query.worker.client.Worker`. `query.worker.server.work` is its main function, and
`query.worker.fork_server.ForkServer` starts it within milliseconds. The worker never talks to clients.
"""
