# A five-node, three-zone cluster for evaluation on a single machine, without TLS or authentication.
#
#   docker compose -f deploy/docker-compose.yml up --build
#
# The nodes serve clients on loopback ports 7400, 7410, ..., the console on 7403, 7413, ... and the
# HTTP API on 7404, 7414, ... A second cluster must override all three ports of each node N, with
# STARLING_PORT_N, STARLING_HTTP_N and STARLING_API_N.
#
# `starling put greeting hello` connects to n1 and discovers the other nodes. `down` stops the
# cluster and keeps its data; `down -v` also deletes the data. See docs/operate/install.md.
#
# The cluster has no backup archive, so `undo`, `history` and `watch` fail. To try them, use
# `starling dev`, which has backups enabled.
#
# This file uses only features that both docker-compose 1.29 and Docker Compose 2 support.

x-node: &node
  image: ${STARLING_IMAGE:-starling:dev}
  pull_policy: never # the image is not in a registry; service n1 builds it
  restart: unless-stopped # "on-failure" would leave the nodes stopped after a reboot
  stop_grace_period: 30s # covers --drain-timeout and the rest of a graceful shutdown
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    # The image has no shell, so the health check runs the starling binary.
    test: ["CMD", "/starling", "health", "--timeout", "3s"]
    interval: 10s
    timeout: 5s
    retries: 3
    start_period: 30s

x-environment: &environment
  STARLING_CLUSTER: compose
  # Lets the other containers and the host connect without TLS. Remove it for an image of release 0.8 or earlier.
  STARLING_INSECURE: private
  # The five nodes bootstrap the cluster together. The first address is the bootstrap node.
  STARLING_JOIN: n1:7402,n2:7402,n3:7402,n4:7402,n5:7402
  STARLING_BOOTSTRAP_EXPECT: "5"
  # Docker also restarts a node that exits because it has left the cluster. With this setting, the node
  # then deletes its data directory's contents and waits to be added again, instead of exiting again.
  STARLING_WIPE_AND_REJOIN: "on"
  # A node that no restart can help keeps its data, and stays idle and unhealthy.
  WAIT_FOR_OPERATOR: "on"
  STARLING_API_ADDR: ":7404"
  STARLING_CACHE_BYTES: 64MiB
  STARLING_MEMTABLE_BYTES: 16MiB

services:
  n1:
    <<: *node
    # Only n1 builds the image, because concurrent builds of the same image conflict.
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    environment:
      <<: *environment
      STARLING_NAME: n1
      STARLING_ZONE: a
      STARLING_CLIENT_ADVERTISE: 127.0.0.1:${STARLING_PORT_1:-7400}
      STARLING_API_ADVERTISE: 127.0.0.1:${STARLING_API_1:-7404}
    ports:
      - "127.0.0.1:${STARLING_PORT_1:-7400}:7400"
      - "127.0.0.1:${STARLING_HTTP_1:-7403}:7403"
      - "127.0.0.1:${STARLING_API_1:-7404}:7404"
    volumes: ["n1:/data"]
  n2:
    <<: *node
    environment:
      <<: *environment
      STARLING_NAME: n2
      STARLING_ZONE: a
      STARLING_CLIENT_ADVERTISE: 127.0.0.1:${STARLING_PORT_2:-7410}
      STARLING_API_ADVERTISE: 127.0.0.1:${STARLING_API_2:-7414}
    ports:
      - "127.0.0.1:${STARLING_PORT_2:-7410}:7400"
      - "127.0.0.1:${STARLING_HTTP_2:-7413}:7403"
      - "127.0.0.1:${STARLING_API_2:-7414}:7404"
    volumes: ["n2:/data"]
  n3:
    <<: *node
    environment:
      <<: *environment
      STARLING_NAME: n3
      STARLING_ZONE: b
      STARLING_CLIENT_ADVERTISE: 127.0.0.1:${STARLING_PORT_3:-7420}
      STARLING_API_ADVERTISE: 127.0.0.1:${STARLING_API_3:-7424}
    ports:
      - "127.0.0.1:${STARLING_PORT_3:-7420}:7400"
      - "127.0.0.1:${STARLING_HTTP_3:-7423}:7403"
      - "127.0.0.1:${STARLING_API_3:-7424}:7404"
    volumes: ["n3:/data"]
  n4:
    <<: *node
    environment:
      <<: *environment
      STARLING_NAME: n4
      STARLING_ZONE: b
      STARLING_CLIENT_ADVERTISE: 127.0.0.1:${STARLING_PORT_4:-7430}
      STARLING_API_ADVERTISE: 127.0.0.1:${STARLING_API_4:-7434}
    ports:
      - "127.0.0.1:${STARLING_PORT_4:-7430}:7400"
      - "127.0.0.1:${STARLING_HTTP_4:-7433}:7403"
      - "127.0.0.1:${STARLING_API_4:-7434}:7404"
    volumes: ["n4:/data"]
  n5:
    <<: *node
    environment:
      <<: *environment
      STARLING_NAME: n5
      STARLING_ZONE: c
      STARLING_CLIENT_ADVERTISE: 127.0.0.1:${STARLING_PORT_5:-7440}
      STARLING_API_ADVERTISE: 127.0.0.1:${STARLING_API_5:-7444}
    ports:
      - "127.0.0.1:${STARLING_PORT_5:-7440}:7400"
      - "127.0.0.1:${STARLING_HTTP_5:-7443}:7403"
      - "127.0.0.1:${STARLING_API_5:-7444}:7404"
    volumes: ["n5:/data"]

volumes:
  n1:
  n2:
  n3:
  n4:
  n5:
