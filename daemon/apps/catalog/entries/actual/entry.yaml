title: Actual Budget
description: Household budgeting with envelopes, which works offline and keeps your devices in sync.
version: "26.9.0"
homepage: https://actualbudget.org
license: MIT
sign_in:
  password: ADMIN_PASSWORD
  note: Browsers run Actual only at a localhost address or over HTTPS, so give it a domain to use it from other machines.
