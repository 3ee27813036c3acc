name: Set up
description: Turn a privileged Debian container into a machine with Rust, a C compiler and Docker.

inputs:
  cache:
    description: Name of the cache of compiled dependencies.
    required: true

runs:
  using: composite
  steps:
    - name: Install the oldest supported Rust
      shell: bash
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
        curl -sSf https://sh.rustup.rs | sh -s -- -y --default-toolchain "$version"
        echo "$HOME/.cargo/bin" >> "$GITHUB_PATH"
    - uses: Swatinem/rust-cache@v2
      with:
        key: ${{ inputs.cache }}
    - uses: taiki-e/install-action@nextest
    - name: Install Docker and pip
      shell: bash
      run: |
        apt-get update
        DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
          docker.io docker-compose iproute2 procps python3-pip
        echo PIP_BREAK_SYSTEM_PACKAGES=1 >> "$GITHUB_ENV"
    - name: Install micromamba, for Compose and the servers from conda-forge
      uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - name: Allow user namespaces for ordinary users
      shell: bash
      run: sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
    # The tests share files and networks with their containers, so the runner's engine is of no use.
    - name: Start a Docker engine
      shell: bash
      run: |
        export DOCKER_HOST=unix:///run/tests-docker.sock
        echo "DOCKER_HOST=$DOCKER_HOST" >> "$GITHUB_ENV"
        setsid dockerd --host "$DOCKER_HOST" > /var/log/dockerd.log 2>&1 &
        timeout 60 sh -c 'until docker info > /dev/null 2>&1; do sleep 1; done' ||
          { cat /var/log/dockerd.log; exit 1; }
