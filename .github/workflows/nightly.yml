# Runs the full tier each night, with a new seed.
name: nightly
on:
  schedule:
    - cron: "43 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  full:
    uses: ./.github/workflows/checks.yml
    with:
      tier: full
