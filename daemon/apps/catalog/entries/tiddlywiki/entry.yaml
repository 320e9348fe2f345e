title: TiddlyWiki
description: A personal wiki and notebook of small linked notes, which it stores as text files.
version: "5.4.1"
homepage: https://tiddlywiki.com
license: BSD-3-Clause
questions:
  - name: ADMIN_USER
    prompt: Your user name
    type: user
    default: owner
sign_in:
  user: ADMIN_USER
  password: ADMIN_PASSWORD
