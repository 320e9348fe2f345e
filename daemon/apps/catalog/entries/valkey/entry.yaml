title: Valkey
description: A Redis-compatible store for your apps' caches and queues, which keeps its data across restarts.
version: "9.1.0"
homepage: https://valkey.io
license: BSD-3-Clause
questions:
  - name: MAX_MEMORY_MIB
    prompt: Memory for data, in MiB
    type: integer
    min: 16
    max: 512
    default: 128
sign_in:
  password: VALKEY_PASSWORD
  note: "An app with `uses: [{name}]` reaches it at redis://:PASSWORD@{name}:6379."
