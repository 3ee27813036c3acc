# Images of the store and of the simulator. Both run as an unprivileged user.
#
#   docker build -t splitbrain/kv .                    the program `kv`, with RocksDB
#   docker build --target soak -t splitbrain/soak .    the simulator, for soaks (docs/soak.md)
#
# The order of the stages matters. Docker's classic builder runs every stage above the target, so
# `--target prebuilt` needs no image with a compiler. docker/offline-images.sh relies on that.

# Without a registry, set these to local images.
ARG RUNTIME_IMAGE=debian:bookworm-slim
ARG BUILD_IMAGE=rust:1.95-bookworm

# The runtime environment of `kv`.
FROM ${RUNTIME_IMAGE} AS base
# An offline image already has the library, and cannot reach a mirror.
RUN set -eu; \
    if ! ldconfig -p | grep -q librocksdb.so.7.8; then \
        apt-get update; \
        apt-get install -y --no-install-recommends librocksdb7.8; \
        rm -rf /var/lib/apt/lists/*; \
    fi; \
    groupadd --gid 10001 kv; \
    useradd --uid 10001 --gid kv --no-create-home --home-dir /data --shell /usr/sbin/nologin kv; \
    install -d -o kv -g kv /data
COPY docker/kv-ready /usr/local/bin/
USER kv
WORKDIR /data
# gRPC and HTTP, with the ports of the first node in docker-compose.yml.
EXPOSE 7001 8001
# On SIGTERM a writer first steps down.
STOPSIGNAL SIGTERM
ENTRYPOINT ["kv"]
CMD ["--help"]

# `kv` as built on the host. The directory is empty unless this stage is the target.
FROM base AS prebuilt
ARG PREBUILT=docker/bin/
COPY ${PREBUILT} /usr/local/bin/

FROM ${BUILD_IMAGE} AS source
WORKDIR /source
COPY . .

FROM source AS build-kv
RUN set -eu; \
    apt-get update; \
    apt-get install -y --no-install-recommends clang g++ libclang-dev librocksdb-dev; \
    rm -rf /var/lib/apt/lists/*
# Debian's RocksDB: the copy in the crate takes a quarter of an hour to compile (kv/Cargo.toml).
RUN set -eu; \
    ROCKSDB_LIB_DIR="/usr/lib/$(gcc -print-multiarch)" ROCKSDB_INCLUDE_DIR=/usr/include \
        cargo build --locked --release -p kv-server --features rocksdb; \
    strip -o /kv target/release/kv

FROM base AS kv
COPY --from=build-kv /kv /usr/local/bin/kv

FROM source AS build-sim
RUN set -eu; \
    cargo sim --version; \
    strip -o /sim target/sim/sim/sim

FROM ${RUNTIME_IMAGE} AS soak
RUN install -d -o 10001 -g 10001 /found
COPY --from=build-sim /sim /usr/local/bin/sim
USER 10001:10001
WORKDIR /found
ENTRYPOINT ["sim"]
CMD ["soak"]

# The default target.
FROM kv
