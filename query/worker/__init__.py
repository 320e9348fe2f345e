"""The worker process, to which the SQL process offloads long statements. See docs/design/sql.md.

Sessions use it through `query.worker.asking.Worker`. `query.worker.executing.work` is its main function, and
`query.worker.forking.ForkServer` starts it within milliseconds. The worker never talks to clients.
"""
