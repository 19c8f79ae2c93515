# Creates a release for each tag such as v0.1.0. The files and the container image for Linux are published once the full tier
# and the tests of these programs have passed. macOS and Windows each add their archive afterwards, if it passes their tests.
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
  RUSTUP_TOOLCHAIN: "1.100"
jobs:
  full:
    uses: ./.github/workflows/checks.yml
    with:
      tier: full
  linux:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm # packages/licenses/glibc.txt names Debian 12 as the source of the C library
      options: --privileged # for the container images, and the network namespaces of the training
    timeout-minutes: 180
    env:
      STORAGE_DRIVER: vfs # of buildah, whose default does not work inside a container
    steps:
      - uses: actions/checkout@v7
      - name: The tag is the version in Cargo.toml
        run: grep --line-regexp --fixed-strings "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup toolchain install 1.100 --profile minimal --component llvm-tools --target aarch64-unknown-linux-gnu
          apt-get update
          apt-get install --yes --no-install-recommends \
            buildah busybox-static dnsperf gcc-aarch64-linux-gnu iproute2 jq libc6-dev-arm64-cross nftables
      - name: The licenses are those of this version
        run: packages/list-licenses | diff packages/licenses/crates.txt -
      - run: packages/release release
      - uses: actions/upload-artifact@v7
        with:
          name: linux
          path: release/*
  test:
    needs: linux
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, system: linux_amd64 }
          - { runner: ubuntu-24.04-arm, system: linux_arm64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          name: linux
          path: release
      - run: rustup toolchain install 1.100 --profile minimal
      - run: |
          name=usher_${GITHUB_REF_NAME#v}_${{ matrix.system }}
          tar -xzf "release/$name.tar.gz"
          USHER_BIN=$name/usher cargo test --locked --test binary systems::
  publish:
    needs: [full, test]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: linux
      - run: gh release create "$GITHUB_REF_NAME" --generate-notes ./*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
  image:
    needs: [full, test]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: linux
      - run: buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - name: Push one image for both architectures, under the name of the repository
        run: |
          buildah manifest create usher-all
          for file in usher_*_image_*.tar; do buildah manifest add usher-all "docker-archive:$file"; done
          buildah manifest push --all usher-all "docker://ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}"
  # No other job needs this one.
  other-systems:
    needs: publish
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: macos-15, system: darwin_arm64, program: usher, unpack: tar -xzf }
          - { runner: macos-15-intel, system: darwin_amd64, program: usher, unpack: tar -xzf }
          - { runner: windows-2025, system: windows_amd64, program: usher.exe, unpack: 7z x, flags: -C target-feature=+crt-static }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false # the token may write, and the build runs the scripts of dependencies
      - run: rustup toolchain install 1.100 --profile minimal
      - run: cargo build --locked --profile dist --package usher
        env:
          RUSTFLAGS: -C strip=symbols ${{ matrix.flags }}
      - run: packages/archive target/dist/${{ matrix.program }} ${{ matrix.system }} release
      - run: |
          name=usher_${GITHUB_REF_NAME#v}_${{ matrix.system }}
          ${{ matrix.unpack }} "release/$name".*
          USHER_BIN=$name/${{ matrix.program }} cargo test --locked --test binary systems::
      - name: Add the archive and its checksum to the release
        working-directory: release
        run: |
          archive=$(echo usher_*)
          openssl dgst -sha256 -r "$archive" >"$archive.sha256"
          gh release upload "$GITHUB_REF_NAME" "$archive" "$archive.sha256"
        env:
          GH_TOKEN: ${{ github.token }}
