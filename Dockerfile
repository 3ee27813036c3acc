# Images of the store, the simulator and the test bed. All run as an unprivileged user.
#
#   docker build -t localhost/splitbrain/kv .                   the program `kv`, with RocksDB
#   docker build --target soak -t localhost/splitbrain/soak .   the simulator (docs/testbed/soak.md)
#   docker build --target splitbrain -t splitbrain .            both programs and servers
#
# The order of the stages matters. Docker's classic builder runs every stage above the target, so
# `--target prebuilt` needs no image with a compiler. docker/offline-images.sh relies on that.

# Without a registry, set these to local images.
ARG RUNTIME_IMAGE=debian:bookworm-slim
ARG BUILD_IMAGE=rust:1.100-bookworm
ARG ROCKSDB_IMAGE=mambaorg/micromamba:2

# The runtime environment of `kv`.
FROM ${RUNTIME_IMAGE} AS base
ENV LD_LIBRARY_PATH=/usr/local/lib/rocksdb
RUN set -eu; \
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

# `kv` as built on the host, with its RocksDB. The directories are empty unless this stage is the
# target.
FROM base AS prebuilt
ARG PREBUILT=docker/bin/
COPY ${PREBUILT} /usr/local/bin/
# The legacy builder fails at a COPY right after one that copies nothing (moby's issue 40591).
RUN true
COPY docker/lib/ /usr/local/lib/rocksdb/

# Each program is built in two steps. The first compiles /stubs, which is the workspace with nothing
# in its Rust files, and removes the stubs' own artifacts. That leaves the dependencies in a layer
# that no edit of the code or of a page invalidates. A cache mount would be shorter, but the classic
# builder has none, and Compose falls back on that builder where buildx is missing.
FROM ${BUILD_IMAGE} AS source
COPY . /source
RUN set -eu; \
    cp -r /source /stubs; \
    cd /stubs; \
    find . ! -type d ! -name '*.rs' ! -name 'Cargo.*' ! -path './.cargo/*' -delete; \
    find . -type d -empty -delete; \
    find . -name '*.rs' | while read -r file; do echo 'fn main() {}' > "$file"; done; \
    rm -r /source/docs

# The RocksDB of conda-forge, since the copy in the crate takes a quarter of an hour to compile. An
# offline image already has it. /runtime gets the libraries that it loads.
FROM ${ROCKSDB_IMAGE} AS rocksdb
USER root
RUN set -eu; \
    [ -d /opt/rocksdb ] || \
        micromamba create --yes --prefix /opt/rocksdb --channel conda-forge 'rocksdb=11.8.*=*default'; \
    mkdir /runtime; \
    library=/opt/rocksdb/lib/librocksdb.so.11; \
    cp -L $library $(ldd $library | grep -o '/opt/rocksdb/[^ ]*') /runtime

FROM ${BUILD_IMAGE} AS build-kv
WORKDIR /source
RUN set -eu; \
    apt-get update; \
    apt-get install -y --no-install-recommends clang g++ libclang-dev; \
    rm -rf /var/lib/apt/lists/*
COPY --from=rocksdb /opt/rocksdb /opt/rocksdb
ENV ROCKSDB_LIB_DIR=/opt/rocksdb/lib ROCKSDB_INCLUDE_DIR=/opt/rocksdb/include
COPY --from=source /stubs .
RUN set -eu; \
    cargo build --locked --profile dist -p kv-server --features jemalloc,rocksdb; \
    cargo clean --workspace --profile dist
# Unlike the other programs, `kv` embeds no page of docs/.
COPY --from=source /source .
RUN set -eu; \
    cargo build --locked --profile dist -p kv-server --features jemalloc,rocksdb; \
    strip -o /kv target/dist/kv

FROM base AS kv
COPY --from=rocksdb /runtime/ /usr/local/lib/rocksdb/
COPY --from=build-kv /kv /usr/local/bin/kv

FROM ${BUILD_IMAGE} AS build-sim
WORKDIR /source
COPY --from=source /stubs .
RUN set -eu; \
    cargo sim; \
    cargo clean --workspace --profile sim --target-dir target/sim
COPY . .
RUN set -eu; \
    cargo sim --version; \
    strip -o /sim target/sim/sim/sim

FROM ${RUNTIME_IMAGE} AS soak
RUN install -d -o 10001 -g 10001 /found
COPY --from=build-sim /sim /usr/local/bin/splitbrain-sim
USER 10001:10001
WORKDIR /found
ENTRYPOINT ["splitbrain-sim"]
CMD ["soak", "--for", "24h"]

FROM ${BUILD_IMAGE} AS build-programs
WORKDIR /source
COPY --from=source /stubs .
RUN set -eu; \
    cargo build --locked --release --bin splitbrain --bin kv; \
    cargo clean --workspace --release
COPY . .
RUN set -eu; \
    cargo xtask install --root /programs; \
    strip /programs/bin/*

# The servers are those of scenarios/systems/. Python runs the example nodes.
FROM ${RUNTIME_IMAGE} AS splitbrain
RUN set -eu; \
    apt-get update; \
    DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
        default-jre-headless etcd-client etcd-server mariadb-server nats-server postgresql \
        procps python3 redis-server tini zookeeper; \
    rm -rf /var/lib/apt/lists/*; \
    useradd --uid 1000 --user-group --create-home --shell /bin/bash splitbrain; \
    install -d -o splitbrain -g splitbrain /work
COPY --from=build-programs /programs/bin/ /usr/local/bin/
USER 1000:1000
WORKDIR /work
# tini collects the orphans of killed servers, and passes signals on.
ENTRYPOINT ["tini", "--", "splitbrain"]
CMD ["--help"]

# The dev container: the same with Rust, for the simulator, the model checker and the labs.
FROM splitbrain AS dev
USER root
RUN set -eu; \
    apt-get update; \
    apt-get install -y --no-install-recommends build-essential ca-certificates git python3-pip; \
    rm -rf /var/lib/apt/lists/*
# A login shell starts from the PATH of /etc/profile, not from that of the image.
RUN echo 'PATH=/home/splitbrain/.cargo/bin:$PATH' > /etc/profile.d/cargo.sh
COPY --from=source --chown=1000:1000 /usr/local/rustup /home/splitbrain/.rustup
COPY --from=source --chown=1000:1000 /usr/local/cargo /home/splitbrain/.cargo
ENV PATH=/home/splitbrain/.cargo/bin:$PATH PIP_BREAK_SYSTEM_PACKAGES=1
USER splitbrain
ENTRYPOINT []
CMD ["bash"]

# The default target.
FROM kv
