# Builds the manual as a site, and publishes it if the source of Pages in the repository's settings is "GitHub Actions".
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
    permissions:
      contents: read
      pages: read
    outputs:
      source: ${{ steps.pages.outputs.source }}
    steps:
      - name: Find out whether Pages is on
        id: pages
        run: |
          source=$(gh api "repos/$GITHUB_REPOSITORY/pages" --jq .build_type) || source=none
          echo "source=$source" >>"$GITHUB_OUTPUT"
          if [[ $source != workflow ]]; then
            echo "::notice::The site is not published. To publish it, choose GitHub Actions under Settings > Pages."
          fi
        env:
          GH_TOKEN: ${{ github.token }}
      - uses: actions/checkout@v7
      - run: cargo install --locked mdbook@0.5.4
      - run: mdbook build
        env:
          MDBOOK_OUTPUT__HTML__GIT_REPOSITORY_URL: ${{ github.server_url }}/${{ github.repository }}
      - name: Links to files outside the manual lead to the repository
        run: |
          source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_SHA
          sed -i -E -e 's|(href="\.\./[A-Z]+)\.html|\1.md|g' -e "s|href=\"\.\./|href=\"$source/|g" site/*.html
      - uses: actions/upload-pages-artifact@v5
        with:
          path: site
  publish:
    needs: build
    if: needs.build.outputs.source == 'workflow'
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
        uses: actions/deploy-pages@v5
