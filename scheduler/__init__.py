"""The app scheduler: turns a manifest into healthy processes, and routes HTTP requests to them.

Entry points:
- `scheduler.service.Scheduler` deploys, scales and removes apps.
- `scheduler.planning.reconcile.reconcile` computes the leader's Raft proposals from a cluster snapshot.
- `scheduler.agent.runner.Runner` runs the replicas that the cluster state assigns to this node.
- `scheduler.ingress.ingress.Ingress` is the reverse proxy.

Manifest parsing and planning do no I/O, and the runner makes no placement decisions.
"""
