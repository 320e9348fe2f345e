"""Plans, deploys and rollbacks of compose projects."""
