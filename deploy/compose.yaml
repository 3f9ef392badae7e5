# Three durable nodes on one host, without TLS, for development. See docs/containers.md.
name: skiff

x-environment: &environment
  SKIFF_LISTEN: "[::]:7001"
  SKIFF_PEERS: a:7001,b:7001,c:7001
  SKIFF_DATA_DIR: /var/lib/skiff/data
  SKIFF_METRICS: "[::]:9464"
  SKIFF_INSECURE: "true"
  SKIFF_QUOTA: 320MiB
  # For `docker compose exec a skiff …`.
  SKIFF_NODES: a:7001,b:7001,c:7001

x-node: &node
  image: skiff:0.2.0
  command: [serve]
  restart: unless-stopped
  # A graceful shutdown can take longer than the default of 10 s if the peers do not respond.
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  mem_limit: 1g
  healthcheck:
    test: [CMD, /usr/bin/skiff, status, --nodes, "127.0.0.1:7001"]
    interval: 5s

services:
  a:
    <<: *node
    environment: { <<: *environment, SKIFF_ID: a, SKIFF_ADVERTISE: "a:7001" }
    volumes: ["data-a:/var/lib/skiff"]
    ports: ["127.0.0.1:7001:7001", "127.0.0.1:9464:9464"]
  b:
    <<: *node
    environment: { <<: *environment, SKIFF_ID: b, SKIFF_ADVERTISE: "b:7001" }
    volumes: ["data-b:/var/lib/skiff"]
    ports: ["127.0.0.1:7002:7001"]
  c:
    <<: *node
    environment: { <<: *environment, SKIFF_ID: c, SKIFF_ADVERTISE: "c:7001" }
    volumes: ["data-c:/var/lib/skiff"]
    ports: ["127.0.0.1:7003:7001"]

volumes:
  data-a:
  data-b:
  data-c:
