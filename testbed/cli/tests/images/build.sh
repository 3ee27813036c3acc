#!/bin/bash
# Builds images for the tests from Debian's packages, since a test cannot rely on a registry.
#
#   build.sh NAME...    makes splitbrain-test/NAME of each NAME.Dockerfile, after its base
#
# It needs Docker and mmdebstrap. Delete the image `small` or `large` to get newer packages.
set -euo pipefail
cd "$(dirname "$0")"

# Tests call this at the same time.
exec 9<"$(basename "$0")"
flock 9

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# $1: the name, $2: the variant of mmdebstrap, $3: the packages.
bootstrap() {
    local mirror
    if docker image inspect "splitbrain-test/$1" >/dev/null 2>&1; then return; fi

    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    mmdebstrap --quiet --variant="$2" --include="$3" bookworm "$work/$1.tar" ${mirror:+"$mirror"}
    docker import "$work/$1.tar" "splitbrain-test/$1"
    rm "$work/$1.tar"
}

build() {
    local base
    case $1 in
        small) bootstrap small extract busybox-static,gosu,redis-server; return ;;
        large) bootstrap large essential "$(paste -sd, large.packages)"; return ;;
        musl)
            musl-gcc -o "$work/counter" counter.c
            musl-gcc -o "$work/echo" echo.c
            cp -L /lib/ld-musl-x86_64.so.1 "$work"
            ;;
        gitea)
            micromamba create --yes --quiet --prefix "$work/conda" --channel conda-forge gitea
            mv "$work/conda/bin/gitea" "$work"
            rm -rf "$work/conda"
            ;;
    esac

    for base in $(sed -n 's|^FROM splitbrain-test/||p' "$1.Dockerfile"); do
        build "$base"
    done
    cp "$1.Dockerfile" "$work/Dockerfile"
    cp ./*-entrypoint.sh "$work"

    # BuildKit would look for the base in a registry.
    DOCKER_BUILDKIT=0 docker build --quiet --tag "splitbrain-test/$1" "$work"
}

for name in "$@"; do
    build "$name"
done
