"""The routes for apps: deploys, logs, secrets, domains and commands."""
