title: copyparty
description: A file server with resumable uploads, WebDAV, a media player and links for sharing.
version: "1.20.29"
homepage: https://github.com/9001/copyparty
license: MIT
questions:
  - name: ADMIN_USER
    prompt: Administrator's user name
    type: user
    default: owner
sign_in:
  user: ADMIN_USER
  password: ADMIN_PASSWORD
  note: To let the user kim use the same files, run `freecloud secrets set PASSWORD_KIM --app {name}` and `freecloud apps restart {name}`.
