# Creates a release with all its files for each tag such as v0.1.0. It is published once the full tier has passed, and
# the program of each archive has passed the tests on its own system.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
defaults:
  run:
    shell: bash
env:
  AWS_LC_SYS_PREBUILT_NASM: "1" # for Windows
  RUSTUP_TOOLCHAIN: "1.95"
jobs:
  full:
    uses: ./.github/workflows/checks.yml
    with:
      tier: full
  linux:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm # packages/licenses/glibc.txt names Debian 12 as the source of the C library
      options: --privileged # for the container images
    timeout-minutes: 120
    env:
      STORAGE_DRIVER: vfs # of buildah, whose default does not work inside a container
    steps:
      - uses: actions/checkout@v6
      - name: The tag is the version in Cargo.toml
        run: grep --line-regexp --fixed-strings "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup toolchain install 1.95 --profile minimal --target aarch64-unknown-linux-gnu
          apt-get update
          apt-get install --yes --no-install-recommends buildah busybox-static gcc-aarch64-linux-gnu jq libc6-dev-arm64-cross
      - name: The licenses are those of this version
        run: packages/list-licenses | diff packages/licenses/crates.txt -
      - run: packages/release release
      - uses: actions/upload-artifact@v4
        with:
          name: linux
          path: release/*
  archive:
    strategy:
      matrix:
        include:
          - { runner: macos-15, system: darwin_arm64, program: usher }
          - { runner: macos-15-intel, system: darwin_amd64, program: usher }
          - { runner: windows-2025, system: windows_amd64, program: usher.exe, flags: -C target-feature=+crt-static }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install 1.95 --profile minimal
      - run: cargo build --locked --profile dist --package usher
        env:
          RUSTFLAGS: -C strip=symbols ${{ matrix.flags }}
      - run: packages/archive target/dist/${{ matrix.program }} ${{ matrix.system }} release
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.system }}
          path: release/*
  test:
    needs: [linux, archive]
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, system: linux_amd64, program: usher, unpack: tar -xzf }
          - { runner: ubuntu-24.04-arm, system: linux_arm64, program: usher, unpack: tar -xzf }
          - { runner: macos-15, system: darwin_arm64, program: usher, unpack: tar -xzf }
          - { runner: macos-15-intel, system: darwin_amd64, program: usher, unpack: tar -xzf }
          - { runner: windows-2025, system: windows_amd64, program: usher.exe, unpack: 7z x }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v4
        with:
          path: release
          merge-multiple: true
      - run: rustup toolchain install 1.95 --profile minimal
      - run: |
          name=usher_${GITHUB_REF_NAME#v}_${{ matrix.system }}
          ${{ matrix.unpack }} "release/$name".*
          USHER_BIN=$name/${{ matrix.program }} cargo test --locked --test binary systems::
  publish:
    needs: [full, test]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: sha256sum usher_*_darwin_* usher_*_windows_* >>SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --generate-notes ./*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
