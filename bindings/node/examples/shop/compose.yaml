# Three members of the shop on one host, without TLS: docker compose up --build --wait
name: shop-node

x-environment: &environment
  SHOP_LISTEN: "[::]:7001"
  SHOP_PEERS: a:7001,b:7001,c:7001
  SHOP_DATA_DIR: /data
  # On a network that others can reach, set SHOP_TLS instead.
  SHOP_INSECURE: "true"
  SHOP_HTTP: 0.0.0.0:8080
  SHOP_WAREHOUSE: http://warehouse/

x-member: &member
  build: { context: ../../../.., dockerfile: bindings/node/examples/shop/Dockerfile }
  restart: on-failure
  stop_grace_period: 30s
  healthcheck:
    test: [CMD, curl, --fail, --silent, "http://127.0.0.1:8080/readyz"]
    interval: 5s

services:
  a:
    <<: *member
    environment: { <<: *environment, SHOP_ID: a, SHOP_ADVERTISE: "a:7001" }
    volumes: ["data-a:/data"]
    ports: ["127.0.0.1:8081:8080", "127.0.0.1:7001:7001"]
  b:
    <<: *member
    environment: { <<: *environment, SHOP_ID: b, SHOP_ADVERTISE: "b:7001" }
    volumes: ["data-b:/data"]
    ports: ["127.0.0.1:8082:8080", "127.0.0.1:7002:7001"]
  c:
    <<: *member
    environment: { <<: *environment, SHOP_ID: c, SHOP_ADVERTISE: "c:7001" }
    volumes: ["data-c:/data"]
    ports: ["127.0.0.1:8083:8080", "127.0.0.1:7003:7001"]
  # A stand-in that accepts every request.
  warehouse:
    image: traefik/whoami

volumes:
  data-a:
  data-b:
  data-c:
