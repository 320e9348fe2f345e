"""Plans, deploys, checkpoints and rollbacks of compose projects."""
