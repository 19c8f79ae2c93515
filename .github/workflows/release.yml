# Creates a release with all its files for each tag such as v0.1.0.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  archive:
    strategy:
      matrix:
        include:
          - { runner: macos-15, system: darwin_arm64 }
          - { runner: macos-15-intel, system: darwin_amd64 }
          - { runner: windows-2025, system: windows_amd64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    defaults:
      run:
        shell: bash
    env:
      AWS_LC_SYS_PREBUILT_NASM: "1" # for Windows
      RUSTUP_TOOLCHAIN: "1.95"
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install 1.95 --profile minimal
      - run: packages/archive ${{ matrix.system }} release
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.system }}
          path: release/*
  release:
    needs: archive
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm
      options: --privileged # for the container images
    timeout-minutes: 120
    env:
      GH_REPO: ${{ github.repository }}
      GH_TOKEN: ${{ github.token }}
      STORAGE_DRIVER: vfs # of buildah, whose default does not work inside a container
    steps:
      - uses: actions/checkout@v6
      - name: The tag is the version in Cargo.toml
        run: grep --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup target add aarch64-unknown-linux-gnu
          apt-get update
          apt-get install --yes --no-install-recommends buildah gcc-aarch64-linux-gnu gh libc6-dev-arm64-cross
      - run: packages/release release
      - uses: actions/download-artifact@v4
        with:
          path: release
          merge-multiple: true
      - run: sha256sum usher_*_darwin_* usher_*_windows_* >>SHA256SUMS
        working-directory: release
      - run: gh release create "$GITHUB_REF_NAME" --generate-notes release/*
