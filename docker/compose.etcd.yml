# etcd instead of ZooKeeper. Use this file as an override, with Compose 2.24 or later. Name it in
# .env, so that `down` and all other commands read it, too:
#
#   echo COMPOSE_FILE=docker-compose.yml:docker/compose.etcd.yml >> .env
#   docker compose up -d --wait
#
# Start with empty volumes (`docker compose down -v`). Nodes that have run with ZooKeeper would find
# an empty etcd and refuse to join it.

x-node: &node
  depends_on: !override
    etcd:
      condition: service_healthy
  volumes:
    - ./docker/kv-etcd.toml:/etc/kv.toml:ro

services:
  zookeeper:
    scale: 0

  etcd:
    image: localhost/splitbrain/etcd
    pull_policy: never
    build:
      dockerfile_inline: |
        FROM ${RUNTIME_IMAGE:-debian:bookworm-slim}
        RUN apt-get update && apt-get install --yes --no-install-recommends etcd-server etcd-client
    # With this election timeout, etcd grants the nodes' session timeout of 1 s.
    command: >
      etcd --data-dir /data/etcd --logger zap --heartbeat-interval 50 --election-timeout 500
      --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://etcd:2379
    init: true
    restart: on-failure:3
    volumes:
      - etcd:/data
    healthcheck:
      test: ["CMD", "etcdctl", "endpoint", "health"]
      interval: 2s
      timeout: 5s
      retries: 15

  n1: *node
  n2: *node
  n3: *node
  n4: *node
  n5: *node
  n6: *node
  n7: *node
  n8: *node
  n9: *node

volumes:
  etcd:
