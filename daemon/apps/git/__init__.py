"""Deploys from Git: repository URLs and credentials, sandboxed fetches, and the leader's following of branches."""
