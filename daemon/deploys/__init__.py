"""Deploys of apps and compose projects, which the API, followed branches and other features start."""
