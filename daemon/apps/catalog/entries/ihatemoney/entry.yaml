title: I Hate Money
description: Shared expenses of a household or a trip, and who owes what to whom.
version: "7.2.1"
homepage: https://ihatemoney.org
license: BSD-3-Clause, with a clause about beer
questions:
  - name: SITE_NAME
    prompt: Name of the site
    default: I Hate Money
sign_in:
  path: /create
  password: ADMIN_PASSWORD
  note: This password creates projects; give each project's private code to those who share it.
