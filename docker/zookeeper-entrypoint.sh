#!/bin/bash
# Entrypoint of the image that offline-images.sh builds. It mimics the official `zookeeper` image as
# far as the compose files need: config in /conf/zoo.cfg, data in /data, server ID in ZOO_MY_ID,
# heap size in ZK_SERVER_HEAP (MiB).
set -euo pipefail

if [[ ! -f /conf/zoo.cfg ]]; then
    echo 'no ZooKeeper config found: mount it as /conf/zoo.cfg' >&2
    exit 1
fi
if [[ ! -f /data/myid ]]; then
    echo "${ZOO_MY_ID:-1}" >/data/myid
fi
# The jar's manifest lists its other dependencies.
exec /usr/bin/java "-Xmx${ZK_SERVER_HEAP:-1000}m" -XX:+UseSerialGC \
    -Dorg.slf4j.simpleLogger.defaultLogLevel=info \
    -cp /usr/share/java/slf4j-simple.jar:/usr/share/java/zookeeper.jar \
    org.apache.zookeeper.server.quorum.QuorumPeerMain /conf/zoo.cfg
