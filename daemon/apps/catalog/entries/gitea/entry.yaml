title: Gitea
description: Git hosting with issues, pull requests and a package registry.
version: "1.25.5"
homepage: https://about.gitea.com
license: MIT
questions:
  - name: ADMIN_USER
    prompt: Administrator's user name
    type: user
    default: owner
sign_in:
  path: /user/login
  user: ADMIN_USER
  password: ADMIN_PASSWORD
  note: >-
    Git uses the same URL and password; SSH is off. This version has known flaws in its checks of permissions, so do not allow
    sign-up or anonymous viewing, and give accounts and tokens only to those who may read and change every repository.
