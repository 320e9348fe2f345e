"""Constants of the `storage remote` commands: their API path, and the environment variable for the credential."""

PATH = "/v1/remotes"
SECRET = "FREECLOUD_REMOTE_SECRET"
