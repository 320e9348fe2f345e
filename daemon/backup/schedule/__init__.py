"""Scheduled backups: the replicated record, the timing, and the child process that makes each archive."""
