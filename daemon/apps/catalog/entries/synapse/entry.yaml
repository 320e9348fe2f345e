title: Synapse
description: A private Matrix chat server for apps such as Element, without federation.
version: "1.167.1"
homepage: https://element-hq.github.io/synapse/
license: AGPL-3.0-or-later
questions:
  - name: SERVER_NAME
    prompt: Domain in addresses such as @owner:home.arpa (it can never be changed)
    default: home.arpa
  - name: ADMIN_USER
    prompt: Administrator's user name
    type: user
    default: owner
sign_in:
  user: ADMIN_USER
  password: ADMIN_PASSWORD
  note: Enter the URL as the homeserver in a Matrix app; add other users with Synapse's admin API.
