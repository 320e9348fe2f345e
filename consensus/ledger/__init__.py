"""The cluster state: members, apps and credentials, and how entries change them."""
