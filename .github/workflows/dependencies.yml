# Checks the dependencies for advisories, licences and sources by deny.toml. Also each week: advisories appear without a change.
name: dependencies
on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 5 * * 1"
permissions:
  contents: read
jobs:
  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          rust-version: "1.100.1"
          arguments: --all-features --locked --workspace
          command-arguments: advisories licenses sources
