"""The routes for deploys from Git, followed branches, credentials and webhooks."""
