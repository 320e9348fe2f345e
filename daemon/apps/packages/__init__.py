"""Locks and installs runtimes and tools from conda-forge, for the builds and replicas of apps."""
