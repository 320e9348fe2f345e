"""The route and the variable that the `storage remote` commands share."""

PATH = "/v1/remotes"
SECRET = "FREECLOUD_REMOTE_SECRET"
