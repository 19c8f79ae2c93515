# Publishes the manual with GitHub Pages. In the repository's settings, the source of Pages must be "GitHub Actions".
name: manual
on:
  push:
    branches: [main]
    paths: [book.toml, "docs/**", .github/workflows/manual.yml]
  workflow_dispatch:
permissions:
  contents: read
concurrency: pages
jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
      - run: cargo install --locked mdbook@0.5.2
      - run: mdbook build
      - name: Links to files outside the manual lead to the repository
        run: |
          source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_SHA
          sed -i -E -e 's|(href="\.\./[A-Z]+)\.html|\1.md|g' -e "s|href=\"\.\./|href=\"$source/|g" site/*.html
      - uses: actions/upload-pages-artifact@v4
        with:
          path: site
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      id-token: write
      pages: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - id: deployment
        uses: actions/deploy-pages@v4
