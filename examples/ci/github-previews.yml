# .github/workflows/previews.yml: each pull request gets a preview, with a button in its timeline.
#
# FUNKER_PREVIEW_KEY is a secret of the repository: the file of a key for `funker.fleet:preview`.
# FUNKER_PACKAGE is a variable: where pip finds Funker, such as a wheel's address.
#
# Branches must not be able to push production's images: see README.md, "Protect production's images".
name: Previews
on:
  pull_request:
    # GitHub sends no event for a request with merge conflicts. Its preview stays until it expires.
    types: [opened, reopened, synchronize, closed]
# A removal waits for the deploy before it.
concurrency: preview-${{ github.event.number }}
env:
  NUMBER: ${{ github.event.number }}
  FUNKER_KEY: ${{ secrets.FUNKER_PREVIEW_KEY }}
  FUNKER_PACKAGE: ${{ vars.FUNKER_PACKAGE }}

jobs:
  deploy:
    # Requests from forks and from Dependabot get no secrets, and no preview.
    if: >-
      github.event.action != 'closed' && github.actor != 'dependabot[bot]'
      && github.event.pull_request.head.repo.full_name == github.repository
    runs-on: ubuntu-latest
    permissions: {contents: read, packages: write}
    environment:
      name: preview
      url: https://web-${{ github.event.number }}.preview.example.com
    env:
      FUNKER_REGISTRY: ghcr.io/example/shop-previews
      TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.15"
      - run: pip install "$FUNKER_PACKAGE"
      - run: echo "$TOKEN" | docker login --username "$GITHUB_ACTOR" --password-stdin "${FUNKER_REGISTRY%%/*}"
      - run: |
          (umask 077; echo "$FUNKER_KEY" > "$RUNNER_TEMP/funker.key")
          funker deploy --key "$RUNNER_TEMP/funker.key" --environment "preview/$NUMBER"

  remove:
    if: >-
      github.event.action == 'closed' && github.actor != 'dependabot[bot]'
      && github.event.pull_request.head.repo.full_name == github.repository
    runs-on: ubuntu-latest
    permissions: {}
    steps:
      - uses: actions/setup-python@v5
        with:
          python-version: "3.15"
      - run: pip install "$FUNKER_PACKAGE"
      - run: |
          (umask 077; echo "$FUNKER_KEY" > "$RUNNER_TEMP/funker.key")
          funker rm --key "$RUNNER_TEMP/funker.key" --environment "shop/preview/$NUMBER"
