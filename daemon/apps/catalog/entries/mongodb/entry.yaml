title: MongoDB
description: The MongoDB server, for your apps that need it. It is no replica set, so it has no transactions.
version: "7.0.34"
homepage: https://www.mongodb.com
license: SSPL-1.0
questions:
  - name: CACHE_MIB
    prompt: Most memory for cached data, in MiB
    type: integer
    min: 256
    max: 640
    default: 256
sign_in:
  password: MONGODB_PASSWORD
  note: >-
    An app with `mongodb: {name}` gets its address, mongodb://app:PASSWORD@{name}:27017/app. This version has known security flaws,
    so do not publish its port, and let only apps that you trust use it.
