# ZooKeeper and six nodes: two shards with three members each and a write quorum of two.
#
#   docker compose up -d --wait
#   docker compose exec n1 kv set greeting hello --node n1:7001
#   curl http://127.0.0.1:8002/kv/greeting
#
# See docs/store/compose.md for more. Without access to a registry, run docker/offline-images.sh
# first.
#
# Environment variables, which can also be set in .env:
#   - KV_ENGINE: the storage engine, fixed at the first start: redb, sled, rocksdb or memory
#   - THIRD_SHARD: 1 adds three nodes, which form another shard
#   - KV_IMAGE: the name of the image that is built
#   - ZOOKEEPER_IMAGE, RUNTIME_IMAGE, BUILD_IMAGE, ROCKSDB_IMAGE: alternative images
#   - BUILD_TARGET: the Dockerfile stage to build

x-node: &node
  # The image is in no registry. Without `localhost/`, its name would mean one on Docker Hub.
  image: ${KV_IMAGE:-localhost/splitbrain/kv}
  pull_policy: never
  init: true
  depends_on:
    zookeeper:
      condition: service_healthy
  # Restart a crashed node, but only three times: with a corrupt disk or the wrong cluster it would
  # keep failing, and an operator should read its log. A node stopped by `kv kill` or `docker stop`
  # stays down.
  restart: on-failure:3
  # Leaves time for a graceful shutdown, in which a writer steps down first.
  stop_grace_period: 15s
  # Healthy means ready for clients: the node is registered, and its shard has a writer. During a
  # failover the nodes of the shard are unhealthy for a few seconds.
  healthcheck:
    test: ["CMD", "kv-ready"]
    interval: 5s
    timeout: 5s
    retries: 3
    start_period: 30s

services:
  zookeeper:
    image: ${ZOOKEEPER_IMAGE:-zookeeper:3.8}
    hostname: zookeeper
    environment:
      ZK_SERVER_HEAP: "256"
    init: true
    restart: on-failure:3
    volumes:
      - ./docker/zoo.cfg:/conf/zoo.cfg:ro
      - zookeeper:/data
    # The server reports its mode once it serves; in an ensemble this requires a majority.
    healthcheck:
      test: ["CMD", "bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/2181; echo srvr >&3; timeout 3 grep Mode <&3"]
      interval: 2s
      timeout: 5s
      retries: 15

  # The names n1 to n9 are unknown on the host. A client there uses any one port, and that node
  # forwards its requests.
  n1:
    <<: *node
    # This builds the image of all nodes. Compose would start a build for each service that has one.
    build:
      context: .
      target: ${BUILD_TARGET:-kv}
      args:
        RUNTIME_IMAGE: ${RUNTIME_IMAGE:-debian:bookworm-slim}
        BUILD_IMAGE: ${BUILD_IMAGE:-rust:1.100-bookworm}
        ROCKSDB_IMAGE: ${ROCKSDB_IMAGE:-mambaorg/micromamba:2}
    command: serve --config /etc/kv.toml --node-id 1 --listen 0.0.0.0:7001 --advertise n1:7001 --engine ${KV_ENGINE:-redb}
    ports:
      - "127.0.0.1:7001:7001"
      - "127.0.0.1:8001:8001"
    volumes:
      - ./docker/kv.toml:/etc/kv.toml:ro
      - n1:/data

  n2:
    <<: *node
    command: serve --config /etc/kv.toml --node-id 2 --listen 0.0.0.0:7002 --advertise n2:7002 --engine ${KV_ENGINE:-redb}
    ports:
      - "127.0.0.1:7002:7002"
      - "127.0.0.1:8002:8001"
    volumes:
      - ./docker/kv.toml:/etc/kv.toml:ro
      - n2:/data

  n3:
    <<: *node
    command: serve --config /etc/kv.toml --node-id 3 --listen 0.0.0.0:7003 --advertise n3:7003 --engine ${KV_ENGINE:-redb}
    ports:
      - "127.0.0.1:7003:7003"
      - "127.0.0.1:8003:8001"
    volumes:
      - ./docker/kv.toml:/etc/kv.toml:ro
      - n3:/data

  n4:
    <<: *node
    command: serve --config /etc/kv.toml --node-id 4 --listen 0.0.0.0:7004 --advertise n4:7004 --engine ${KV_ENGINE:-redb}
    ports:
      - "127.0.0.1:7004:7004"
      - "127.0.0.1:8004:8001"
    volumes:
      - ./docker/kv.toml:/etc/kv.toml:ro
      - n4:/data

  n5:
    <<: *node
    command: serve --config /etc/kv.toml --node-id 5 --listen 0.0.0.0:7005 --advertise n5:7005 --engine ${KV_ENGINE:-redb}
    ports:
      - "127.0.0.1:7005:7005"
      - "127.0.0.1:8005:8001"
    volumes:
      - ./docker/kv.toml:/etc/kv.toml:ro
      - n5:/data

  n6:
    <<: *node
    command: serve --config /etc/kv.toml --node-id 6 --listen 0.0.0.0:7006 --advertise n6:7006 --engine ${KV_ENGINE:-redb}
    ports:
      - "127.0.0.1:7006:7006"
      - "127.0.0.1:8006:8001"
    volumes:
      - ./docker/kv.toml:/etc/kv.toml:ro
      - n6:/data

  # The third shard. It is not a profile, because a plain `down` would leave that running.
  n7:
    <<: *node
    scale: ${THIRD_SHARD:-0}
    command: serve --config /etc/kv.toml --node-id 7 --listen 0.0.0.0:7007 --advertise n7:7007 --engine ${KV_ENGINE:-redb}
    ports:
      - "127.0.0.1:7007:7007"
      - "127.0.0.1:8007:8001"
    volumes:
      - ./docker/kv.toml:/etc/kv.toml:ro
      - n7:/data

  n8:
    <<: *node
    scale: ${THIRD_SHARD:-0}
    command: serve --config /etc/kv.toml --node-id 8 --listen 0.0.0.0:7008 --advertise n8:7008 --engine ${KV_ENGINE:-redb}
    ports:
      - "127.0.0.1:7008:7008"
      - "127.0.0.1:8008:8001"
    volumes:
      - ./docker/kv.toml:/etc/kv.toml:ro
      - n8:/data

  n9:
    <<: *node
    scale: ${THIRD_SHARD:-0}
    command: serve --config /etc/kv.toml --node-id 9 --listen 0.0.0.0:7009 --advertise n9:7009 --engine ${KV_ENGINE:-redb}
    ports:
      - "127.0.0.1:7009:7009"
      - "127.0.0.1:8009:8001"
    volumes:
      - ./docker/kv.toml:/etc/kv.toml:ro
      - n9:/data

volumes:
  zookeeper:
  n1:
  n2:
  n3:
  n4:
  n5:
  n6:
  n7:
  n8:
  n9:
