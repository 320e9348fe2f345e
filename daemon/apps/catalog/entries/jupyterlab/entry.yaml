title: JupyterLab
description: Python notebooks, an editor and a terminal in the browser.
version: "4.6.7"
homepage: https://jupyter.org
license: BSD-3-Clause
sign_in:
  path: /login
  password: ADMIN_PASSWORD
  note: Notebooks, and packages from `%pip install`, are kept in its volume.
