# Three ZooKeeper servers instead of one, so that any one may fail. Use this file as an override.
# Name it in .env, so that `down` and all other commands read it, too:
#
#   echo COMPOSE_FILE=docker-compose.yml:docker/compose.ensemble.yml >> .env
#   docker compose up -d --wait
#
# The ensemble has its own ZooKeeper data, so start with empty volumes (`docker compose down -v`).
# Nodes from the single-server setup would find an empty ensemble and refuse to join it.

x-zookeeper: &zookeeper
  image: ${ZOOKEEPER_IMAGE:-zookeeper:3.8}
  init: true
  restart: on-failure:3
  healthcheck:
    test: ["CMD", "bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/2181; echo srvr >&3; timeout 3 grep Mode <&3"]
    interval: 2s
    timeout: 5s
    retries: 30

x-node: &node
  depends_on:
    zookeeper:
      condition: service_healthy
    zookeeper-2:
      condition: service_healthy
    zookeeper-3:
      condition: service_healthy
  volumes:
    - ./docker/kv-ensemble.toml:/etc/kv.toml:ro

services:
  zookeeper:
    <<: *zookeeper
    hostname: zookeeper
    environment:
      ZOO_MY_ID: "1"
      ZK_SERVER_HEAP: "256"
    volumes:
      - ./docker/zoo-ensemble.cfg:/conf/zoo.cfg:ro
      - zookeeper-1:/data

  zookeeper-2:
    <<: *zookeeper
    hostname: zookeeper-2
    environment:
      ZOO_MY_ID: "2"
      ZK_SERVER_HEAP: "256"
    volumes:
      - ./docker/zoo-ensemble.cfg:/conf/zoo.cfg:ro
      - zookeeper-2:/data

  zookeeper-3:
    <<: *zookeeper
    hostname: zookeeper-3
    environment:
      ZOO_MY_ID: "3"
      ZK_SERVER_HEAP: "256"
    volumes:
      - ./docker/zoo-ensemble.cfg:/conf/zoo.cfg:ro
      - zookeeper-3:/data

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
  zookeeper-1:
  zookeeper-2:
  zookeeper-3:
