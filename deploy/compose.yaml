# A three-node mesh on one machine. docs/guides/nodes-in-containers.md is the guide.
#
#   docker compose up --detach --wait
#   docker compose exec node1 freecloud dashboard --print
name: freecloud

x-environment: &environment
  # The first peer creates the mesh. Each node advertises its name, because its address changes at a restart.
  FREECLOUD_PEERS: node1,node2,node3
  FREECLOUD_JOIN_SECRET_FILE: /run/join/secret
  FREECLOUD_CREATE_JOIN_SECRET: "true"
  FREECLOUD_DISCOVERY: none
  FREECLOUD_LISTEN: 0.0.0.0:6700
  FREECLOUD_HTTP: 0.0.0.0:6780
  FREECLOUD_INGRESS: 0.0.0.0:6781
  # The host's browser comes from Docker's gateway. Remove `router` if you publish port 6781 beyond 127.0.0.1.
  FREECLOUD_INSIDE: private,router
  FREECLOUD_SQL: 0.0.0.0:6754
  FREECLOUD_S3: 0.0.0.0:6790

x-node: &node
  image: freecloud:local
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  cap_add: [SYS_PTRACE] # for the daemon's filter of the apps' connections; apps get no capability
  security_opt: [no-new-privileges]
  healthcheck:
    test: [CMD, freecloud, health, --ready]
    interval: 10s
    timeout: 10s
    retries: 3
    start_period: 2m
  logging:
    driver: json-file
    options: {max-size: 10m}

services:
  node1:
    <<: *node
    build: .. # all three nodes use this image
    hostname: node1
    environment:
      <<: *environment
      FREECLOUD_ADVERTISE: node1:6700
      FREECLOUD_NAMES: localhost:6780
      FREECLOUD_S3_URL: https://localhost:6790
    volumes: [node1:/data, join:/run/join]
    ports:
      - 127.0.0.1:6780:6780 # dashboard and API
      - 127.0.0.1:6781:6781 # apps
      - 127.0.0.1:6754:6754 # SQL
      - 127.0.0.1:6790:6790 # S3

  node2:
    <<: *node
    hostname: node2
    environment:
      <<: *environment
      FREECLOUD_ADVERTISE: node2:6700
      FREECLOUD_NAMES: localhost:7780
      FREECLOUD_S3_URL: https://localhost:7790
    volumes: [node2:/data, join:/run/join]
    ports: [127.0.0.1:7780:6780, 127.0.0.1:7781:6781, 127.0.0.1:7754:6754, 127.0.0.1:7790:6790]

  node3:
    <<: *node
    hostname: node3
    environment:
      <<: *environment
      FREECLOUD_ADVERTISE: node3:6700
      FREECLOUD_NAMES: localhost:8780
      FREECLOUD_S3_URL: https://localhost:8790
    volumes: [node3:/data, join:/run/join]
    ports: [127.0.0.1:8780:6780, 127.0.0.1:8781:6781, 127.0.0.1:8754:6754, 127.0.0.1:8790:6790]

volumes:
  node1:
  node2:
  node3:
  join:
