# Runs the gate, .ci/run, for each change, as root on Debian 12. The nightly and release workflows call this for the full tier.
# The tests that need only Rust also run on the other systems.
name: checks
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      tier:
        type: string
        required: true
permissions:
  contents: read
jobs:
  checks:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      # Tests create networks, mounts and containers, and use IPv6 on loopback.
      options: --privileged --init --sysctl net.ipv6.conf.all.disable_ipv6=0
      volumes:
        - /dev:/dev # with loop devices that appear after the start
        - /tmp # the upper directory of an overlay cannot be on an overlay, which the container's own root is
    timeout-minutes: ${{ inputs.tier && 150 || 60 }}
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the release before is built from the history
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Let containers inside this one have control groups
        # With cgroup v2 a group that has processes of its own cannot pass controllers on.
        working-directory: /sys/fs/cgroup
        run: |
          mkdir job
          processes=$(cat cgroup.procs)
          for process in $processes; do echo "$process" >job/cgroup.procs || true; done
          sed 's/[^ ]\+/+&/g' cgroup.controllers >cgroup.subtree_control
      - run: rustup component add clippy rustfmt
      - run: rustup target add aarch64-apple-darwin x86_64-pc-windows-gnu aarch64-unknown-linux-gnu
        if: inputs.tier
      - uses: actions/cache@v6
        with:
          path: ~/.cache/usher
          key: usher-${{ inputs.tier || 'gate' }}-${{ hashFiles('Cargo.*', '.ci/*', '.python-version', 'testdata/released/before', 'tests/engines/systemd', 'tests/clients/**') }}
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - uses: mamba-org/setup-micromamba@v3 # for the toolchains and programs of tests that Debian lacks
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Install Python, and for the full tier Java, Node.js and GCC
        run: |
          micromamba create --yes --prefix /opt/toolchains --override-channels --channel conda-forge \
            "python=$(cat .python-version)" pip ${{ inputs.tier && 'openjdk=25 nodejs=26 gcc=16' || '' }}
          echo /opt/toolchains/bin >>"$GITHUB_PATH"
          # Conda's GCC adds a run path, with which a static Rust program does not start.
          printf '%s=/usr/bin/cc\n' CC CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER >>"$GITHUB_ENV"
      - name: Install Maven
        if: inputs.tier
        run: |
          curl --fail --silent --show-error "$DIRECTORY/3.10.3/apache-maven-3.10.3-bin.tar.gz" | tar -xz -C /opt
          echo /opt/apache-maven-3.10.3/bin >>"$GITHUB_PATH"
        env:
          DIRECTORY: https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven
      - name: A release does not depend on a random seed
        if: github.ref_type == 'tag'
        run: echo USHER_TEST_SEED=1 >>"$GITHUB_ENV"
      - run: .ci/run ${{ inputs.tier }}
  systems:
    if: ${{ !inputs.tier }}
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, macos-15-intel, windows-2025, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    env:
      AWS_LC_SYS_PREBUILT_NASM: "1" # for Windows
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install 1.100 --profile minimal
      - run: cargo test --locked --no-fail-fast
