"""The routes for compose projects: plans, deploys, logs and removal."""
