title: MySQL
description: The MySQL server, for your apps that need MySQL or MariaDB.
version: "8.4.2"
homepage: https://www.mysql.com
license: GPL-2.0-only
questions:
  - name: CACHE_MIB
    prompt: Memory for cached data, in MiB
    type: integer
    min: 16
    max: 512
    default: 64
sign_in:
  password: MYSQL_PASSWORD
  note: >-
    An app with `mysql: {name}` gets its address, mysql://app:PASSWORD@{name}:3306/app. This version has known security flaws,
    so do not publish its port, and let only apps that you trust use it.
