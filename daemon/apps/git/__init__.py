"""Deploys from Git: repository URLs and credentials, sandboxed fetches, and following a branch."""
