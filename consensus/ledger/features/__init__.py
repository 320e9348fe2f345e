"""The records and entries that each feature, such as volumes or the vault, keeps in the cluster state."""
