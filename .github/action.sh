#!/usr/bin/env bash
# The steps of action.yml: `install`, `permit` and `run`. Its inputs arrive as INPUT_* variables.
set -euo pipefail

# Bytes of output in the job summary. GitHub drops a summary of more than 1 MiB.
readonly SUMMARY_MAX=60000

fail() {
    echo "error: $*" >&2
    exit 2
}

# Copies a path or a URL to a file.
download() {
    case $1 in
        *://*) curl --fail --silent --show-error --location --retry 3 --output "$2" -- "$1" ;;
        *) cp -- "$1" "$2" ;;
    esac
}

# Prints a field of the action's Cargo.toml.
manifest() {
    sed -n "s/^$1 = \"\(.*\)\"\$/\1/p" "$GITHUB_ACTION_PATH/Cargo.toml" | head -n 1
}

# Verifies ROOT/package, which came from SOURCE, and puts its programs into ROOT/bin.
unpack() {
    local source=$1 root=$2 expected=${INPUT_SHA256:-} actual

    if [[ -z $expected ]]; then
        download "$source.sha256" "$root/checksum" ||
            fail "cannot verify the package without $source.sha256; set the input sha256"
        expected=$(cut -d ' ' -f 1 "$root/checksum")
    fi
    actual=$(sha256sum < "$root/package" | cut -d ' ' -f 1)
    [[ $actual == "${expected,,}" ]] ||
        fail "$source has the checksum $actual, not $expected; check the inputs package and sha256"

    if [[ ${source%%\?*} == *.whl ]]; then
        python3 -m zipfile --extract "$root/package" "$root"
        install -D -t "$root/bin" "$root"/*.data/scripts/*
    else
        tar -xzf "$root/package" -C "$root" --strip-components 1
    fi
}

# Compiles the action's own source into ROOT/bin.
build() {
    local root=$1 cargo=(cargo)

    [[ -z ${INPUT_SHA256:-} ]] || fail "there is no release to match sha256; set the input package"
    command -v cargo > /dev/null || fail "building needs Rust; install it, or set the input package"
    if command -v rustup > /dev/null; then
        cargo=(rustup run --install "$(manifest rust-version)" cargo)
    fi

    echo "This version of the action has no release for this machine, so it is built from source."
    (cd "$GITHUB_ACTION_PATH" && "${cargo[@]}" xtask install --root "$root")
}

step_install() {
    local root version release
    root=$(mktemp -d "$RUNNER_TEMP/splitbrain.XXXXXX")
    chmod 755 "$root" # Root runs some servers as another user.

    version=$(manifest version)
    release=${GITHUB_SERVER_URL:-}/${ACTION_REPOSITORY:-}/releases/download/v$version
    release+=/splitbrain-$version-$(uname -m)-unknown-linux-gnu.tar.gz

    if [[ -n ${INPUT_PACKAGE:-} ]]; then
        download "$INPUT_PACKAGE" "$root/package" ||
            fail "cannot read $INPUT_PACKAGE; check the input package"
        unpack "$INPUT_PACKAGE" "$root"
    elif [[ ${ACTION_REF:-} == "v$version" ]] && download "$release" "$root/package"; then
        unpack "$release" "$root"
    else
        build "$root"
    fi

    "$root/bin/splitbrain" --version
    echo "$root/bin" >> "$GITHUB_PATH"
}

# Applies those remedies of `doctor` that last only until the next boot.
step_permit() {
    local pattern='^    (sudo )?((sysctl -w|modprobe|chmod) .*)$' sudo=() line remedy
    ((EUID == 0)) || sudo=(sudo --non-interactive)

    while IFS= read -r line; do
        [[ $line =~ $pattern ]] || continue
        read -ra remedy <<< "${BASH_REMATCH[2]}"
        echo "${remedy[*]}"

        # The command of the job may not need this permission. If it does, it fails and says so.
        "${sudo[@]}" "${remedy[@]}" || echo "::warning::Cannot run ${remedy[*]}"
    done < <(splitbrain doctor)
}

# Sets the array `arguments` to the input `command`, with the flags that the action adds.
read_command() {
    local results=$1 words word has_end=false

    # xargs understands quotes, and expands nothing.
    xargs printf '%s\0' <<< "$INPUT_COMMAND" > /dev/null ||
        fail "cannot split the input command into words; check its quotes"
    mapfile -d '' words < <(xargs printf '%s\0' <<< "$INPUT_COMMAND")

    # A second command would become arguments of the first, and never run.
    local one="the input command must be one command on one line; use another step, or a script"
    [[ $INPUT_COMMAND != *$'\n'*[![:space:]]* ]] || fail "$one"
    for word in "${words[@]}"; do
        case $word in
            *' '*) ;; # It was quoted.
            '&&' | '||' | '|' | '&' | *';') fail "$one" ;;
        esac
    done

    for word in "${words[@]}"; do
        case $word in
            --) break ;;
            --for | --for=* | --runs | --runs=* | --crash-points) has_end=true ;;
            --out | --out=* | --junit | --junit=*)
                fail "the action sets ${word%%=*}; remove it, and use the output results" ;;
        esac
    done

    local out=$results
    case ${words[0]} in
        run | test) ;;
        soak)
            $has_end || fail "this soak might never end; add a limit, such as --for 10m"
            out=$results/soak
            ;;
        *) fail "the input command must begin with soak, run or test" ;;
    esac
    arguments=("${words[0]}" --out "$out" --junit "$results/junit.xml" "${words[@]:1}")
}

# Prints the end of a file as a block of code. Unlike a fence, no output can end an indentation.
quote() {
    echo
    tail -c "$SUMMARY_MAX" "$1" | tr -d '\r' | sed 's/^/    /'
    printf '\n\n'
}

summarize() {
    local code=$1 results=$2
    local outcomes=("passed" "found a failure" "could not run" "was inconclusive")

    echo "### Splitbrain ${outcomes[code]:-was stopped} (exit code $code)"
    quote "$results/output.txt"
    if [[ -n ${INPUT_ARTIFACT:-} ]]; then
        printf '%s\n\n' "The artifact \`$INPUT_ARTIFACT\` has the pages and the findings. If that name \
was taken, they are in \`$INPUT_ARTIFACT-${results##*.}\`."
    fi
    echo "<details><summary>What works on this runner</summary>"
    quote "$results/doctor.txt"
    echo "</details>"
}

step_run() {
    if [[ -z ${INPUT_COMMAND:-} ]]; then
        exec splitbrain doctor
    fi

    local results arguments code=0
    results=$(mktemp -d "$RUNNER_TEMP/splitbrain-results.XXXXXX")
    read_command "$results"
    echo "results=$results" >> "$GITHUB_OUTPUT" # First, so that a cancelled job keeps its pages.
    echo "suffix=${results##*.}" >> "$GITHUB_OUTPUT"

    # Only the command knows which features it needs, so its exit code is the one that counts.
    splitbrain doctor | tee "$results/doctor.txt" || true
    splitbrain "${arguments[@]}" 2>&1 | tee "$results/output.txt" || code=$?
    [[ $code != 0 || -s $results/junit.xml ]] || fail "the command has run no test; check its flags"

    echo "exit-code=$code" >> "$GITHUB_OUTPUT"
    summarize "$code" "$results" >> "$GITHUB_STEP_SUMMARY"
    exit "$code"
}

case ${1:-} in
    install) step_install ;;
    permit) step_permit ;;
    run) step_run ;;
    *) fail "name a step: install, permit or run" ;;
esac
