title: Actual Budget
description: Household budgeting with envelopes, which works offline and keeps your devices in sync.
version: "27.1.0"
homepage: https://actualbudget.org
license: MIT
url_kind: https
sign_in:
  password: ADMIN_PASSWORD
