"""The steps of a release: checks, images, resources, snapshots and the rollout."""
