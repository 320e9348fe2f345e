"""The state of this daemon's process and machine: its event log, readiness, resource use and sandbox."""
