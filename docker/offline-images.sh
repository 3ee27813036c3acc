#!/bin/bash
# Builds the images for docker-compose.yml without a registry, from Debian packages and a locally
# built `kv` binary:
#
#   base        Debian bookworm with what `kv` needs (the Dockerfile's RUNTIME_IMAGE)
#   zookeeper   the same with Java and ZooKeeper, in place of the image `zookeeper`
#   etcd        the same with etcd, for compose.etcd.yml; only on request
#   kv          the Dockerfile's stage `prebuilt`
#   rust        base with this machine's Rust and /opt/rocksdb (the Dockerfile's BUILD_IMAGE and
#               ROCKSDB_IMAGE); only on request
#
# Their names begin with localhost/splitbrain/. The script also writes a .env file that points
# Compose to them. Existing images are reused, except for kv, which is quick to rebuild. Requires
# root, for debootstrap, and access to this machine's Debian mirror.
set -euo pipefail

readonly SUITE=bookworm # As in the Dockerfile; library names and versions depend on it.
readonly PREFIX=localhost/splitbrain
readonly BASE=$PREFIX/base ZOOKEEPER=$PREFIX/zookeeper ETCD=$PREFIX/etcd KV=$PREFIX/kv RUST=$PREFIX/rust
readonly BUILD='ROCKSDB_LIB_DIR=/opt/rocksdb/lib ROCKSDB_INCLUDE_DIR=/opt/rocksdb/include cargo build --release -p kv-server --features jemalloc,rocksdb'

usage() {
    cat <<'END'
Usage: docker/offline-images.sh [OPTION...]

  --binary PATH   use this kv binary, which may be a debug build [default: target/release/kv]
  --only IMAGE    build only this image: base, zookeeper, etcd, kv or rust; may be repeated
                  [default: all but etcd and rust]
  --force         rebuild images that already exist
  --mirror URL    use this Debian mirror [default: the one in this machine's apt sources]
  --help          print this help
END
}

fail() {
    echo "offline-images.sh: $*" >&2
    exit 1
}

say() {
    printf '%4ds  %s\n' "$SECONDS" "$*" >&2
}

# --- Arguments ------------------------------------------------------------------------------------

arguments=$*
cd "$(dirname "${BASH_SOURCE[0]}")/.."
binary=target/release/kv
only=()
force=
mirror=
while (($# > 0)); do
    case $1 in
        --binary | --only | --mirror)
            (($# > 1)) || fail "$1 needs a value; see --help"
            case $1 in
                --binary) binary=$2 ;;
                --only) only+=("$2") ;;
                --mirror) mirror=$2 ;;
            esac
            shift
            ;;
        --force) force=yes ;;
        --help) usage && exit ;;
        *) fail "I do not know \`$1\`; see --help" ;;
    esac
    shift
done
for name in "${only[@]}"; do
    [[ $name =~ ^(base|zookeeper|etcd|kv|rust)$ ]] ||
        fail "--only takes base, zookeeper, etcd, kv or rust, and not \`$name\`"
done
((${#only[@]} > 0)) || only=(base zookeeper kv)

is_asked_for() {
    [[ " ${only[*]} " == *" $1 "* ]]
}

is_there() {
    docker image inspect "$1" >/dev/null 2>&1
}

is_to_make() {
    is_asked_for "$1" && { [[ -n $force ]] || ! is_there "$2"; }
}

# --- A root file system ---------------------------------------------------------------------------

# The Debian mirror that this machine uses, or the default mirror if it has none.
find_mirror() {
    local found
    found=$(cat /etc/apt/sources.list /etc/apt/sources.list.d/*.list /etc/apt/sources.list.d/*.sources 2>/dev/null |
        grep -v '^ *#' | grep -oE '(https?|file)://[^ ]*/debian/?( |$)' | head -n 1 | tr -d ' ') || true
    echo "${found:-http://deb.debian.org/debian}"
}

# debootstrap downloads with wget, which does not read apt's config.
use_proxy_of_apt() {
    local proxy=
    eval "$(apt-config shell proxy Acquire::http::Proxy 2>/dev/null || true)"
    if [[ -n $proxy && -z ${http_proxy:-} ]]; then
        export http_proxy=$proxy
    fi
}

# $1: the target directory. Further arguments: packages to add to the minimal system.
bootstrap() {
    local root=$1 included
    shift
    included=$(IFS=, && echo "$*")
    # The output is only needed for debugging.
    if ! debootstrap --variant=minbase --include="$included" "$SUITE" "$root" "$mirror" >"$work/log" 2>&1; then
        tail -n 5 "$work/log" "$root/debootstrap/debootstrap.log" >&2 || true
        fail "debootstrap could not make a system from $mirror; is it the mirror of Debian? (--mirror)"
    fi
}

# $1: a new directory, which gets the files of the base image.
export_base() {
    local container
    install -d "$1"
    container=$(docker create "$BASE" true)
    docker export "$container" | tar --extract --directory "$1" --numeric-owner
    docker rm "$container" >/dev/null
}

# $1: the root directory of a system. Further arguments: packages to install.
add_packages() {
    local root=$1
    shift
    cp /etc/resolv.conf "$root/etc/resolv.conf"
    # A private mount namespace removes the mounts automatically, so a cleanup can never delete the
    # files of /dev through them. Nothing here has to survive a power failure, so dpkg skips fsync.
    if ! unshare --mount bash -ec '
        root=$1
        shift
        mount -t proc proc "$root/proc"
        mount --bind /dev "$root/dev"
        export DEBIAN_FRONTEND=noninteractive LC_ALL=C
        # The directory that it names does not exist in the new system.
        unset TMPDIR
        chroot "$root" apt-get update
        chroot "$root" apt-get install --yes --no-install-recommends --option Dpkg::Options::=--force-unsafe-io "$@"
        ' bash "$root" "$@" >"$work/log" 2>&1; then
        tail -n 5 "$work/log" >&2
        fail "cannot install $* from $(awk '{ print $2; exit }' "$root/etc/apt/sources.list")"
    fi
}

# Removes files that no container needs.
prune() {
    local root=$1
    rm -rf "$root"/usr/share/{doc,info,lintian,locale,man}/* "$root"/var/log/* \
        "$root"/var/lib/apt/lists/* "$root"/var/cache/{apt,debconf,ldconfig}/* \
        "$root"/etc/{hostname,resolv.conf,machine-id}
}

# $1: the root directory, $2: the image name. Further arguments: Dockerfile instructions.
import() {
    local root=$1 image=$2 change
    local changes=()
    shift 2
    for change in "$@"; do
        changes+=(--change "$change")
    done
    prune "$root"
    # The container runtime provides /dev.
    tar --create --directory "$root" --numeric-owner --exclude='./dev/*' . | docker import "${changes[@]}" - "$image" >/dev/null
    rm -rf "$root"
}

# --- The images -----------------------------------------------------------------------------------

make_base() {
    say "$BASE: bootstrapping Debian from $mirror"
    bootstrap "$work/base" libgcc-s1
    import "$work/base" "$BASE"
    say "$BASE is ready"
}

make_zookeeper() {
    local root=$work/zookeeper
    say "$ZOOKEEPER: adding Java and ZooKeeper to $BASE"
    export_base "$root"
    # Debian's `zookeeper` package contains only scripts, and would pull in a desktop JRE.
    add_packages "$root" openjdk-17-jre-headless libzookeeper-java
    # Same user, directories and entrypoint as the official image.
    chroot "$root" useradd --uid 1000 --no-create-home --home-dir /data --shell /usr/sbin/nologin zookeeper
    install -d -o 1000 -g 1000 "$root/data"
    install -d "$root/conf"
    install -m 755 docker/zookeeper-entrypoint.sh "$root/docker-entrypoint.sh"
    import "$root" "$ZOOKEEPER" 'USER 1000' 'WORKDIR /data' 'EXPOSE 2181 2888 3888' 'ENTRYPOINT ["/docker-entrypoint.sh"]'
    say "$ZOOKEEPER is ready"
}

make_etcd() {
    local root=$work/etcd
    say "$ETCD: adding etcd to $BASE"
    export_base "$root"
    add_packages "$root" etcd-server etcd-client
    import "$root" "$ETCD"
    say "$ETCD is ready"
}

make_rust() {
    local root=$work/rust
    say "$RUST: adding $(rustc --version) and a C compiler to $BASE"
    export_base "$root"
    add_packages "$root" ca-certificates gcc libc6-dev make
    cp -a "$(rustc --print sysroot)"/{bin,lib} "$root/usr/local/"
    cp -a /opt/rocksdb "$root/opt/"
    # A mirror of crates.io may have a certificate that only this machine trusts.
    cp /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/"
    import "$root" "$RUST"
    say "$RUST is ready"
}

make_kv() {
    local log=$work/build-log
    # Debug information would make up most of the image.
    if ! strip -o docker/bin/kv "$binary" 2>/dev/null; then
        cp "$binary" docker/bin/kv
    fi
    chmod 755 docker/bin/kv
    # Its RocksDB, if that is a shared library, with what that loads from the same directory.
    local rocksdb
    rocksdb=$(ldd "$binary" | grep -o '/[^ ]*/librocksdb\.so[^ ]*') || true
    rm -f docker/lib/lib*
    if [[ -n $rocksdb ]]; then
        ldd "$rocksdb" | grep -o "${rocksdb%/*}/[^ ]*" | xargs cp -L -t docker/lib "$rocksdb"
    fi
    # BuildKit would not find base images that exist only in the local engine.
    if ! DOCKER_BUILDKIT=0 docker build --target prebuilt --build-arg "RUNTIME_IMAGE=$BASE" --tag "$KV" . >"$log" 2>&1; then
        tail -n 5 "$log" >&2
        fail "docker build failed"
    fi
    # A binary built on another system may need libraries that the image lacks.
    if ! docker run --rm --network none "$KV" --version >"$log" 2>&1; then
        tail -n 1 "$log" >&2
        fail "$binary does not run in the image; build it on Debian $SUITE"
    fi
    say "$KV is ready, built from $binary"
}

# Updates .env for docker-compose, keeping its other lines.
write_env() {
    local ours="ZOOKEEPER_IMAGE=$ZOOKEEPER
RUNTIME_IMAGE=$BASE
BUILD_TARGET=prebuilt"
    local theirs
    theirs=$(grep -vE '^(ZOOKEEPER_IMAGE|RUNTIME_IMAGE|BUILD_TARGET)=' .env 2>/dev/null) || true
    printf '%s\n' ${theirs:+"$theirs"} "$ours" >.env
}

# --- Main -----------------------------------------------------------------------------------------

command -v docker >/dev/null || fail "there is no docker; install Docker (Debian: apt-get install docker.io)"
problem=$(docker version --format '{{.Server.Version}}' 2>&1 >/dev/null) ||
    fail "cannot reach the Docker daemon; check that it is running and that you may use it: $(tail -n 1 <<<"$problem")"
# Check the prerequisites before the slow steps.
if is_asked_for kv && [[ ! -f $binary ]]; then
    fail "$binary is not built; build it with: $BUILD"
fi
if is_to_make rust "$RUST"; then
    command -v rustc >/dev/null || fail "there is no rustc; add its directory to PATH"
fi
if is_to_make base "$BASE" || is_to_make zookeeper "$ZOOKEEPER" || is_to_make etcd "$ETCD" ||
    is_to_make rust "$RUST"; then
    command -v debootstrap >/dev/null || fail "there is no debootstrap; install it: apt-get install debootstrap"
    ((EUID == 0)) || fail "debootstrap and chroot need root: sudo $0 $arguments"
    mirror=${mirror:-$(find_mirror)}
    use_proxy_of_apt
fi
if ! is_asked_for base && ! is_there "$BASE"; then
    fail "the other images need $BASE, which does not exist; omit --only, or add --only base"
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
if is_to_make base "$BASE"; then make_base; fi
if is_to_make zookeeper "$ZOOKEEPER"; then make_zookeeper; fi
if is_to_make etcd "$ETCD"; then make_etcd; fi
if is_to_make rust "$RUST"; then make_rust; fi
if is_asked_for kv; then make_kv; fi
write_env
say "updated .env; next: docker compose up -d --wait"
