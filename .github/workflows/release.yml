# Publishes the tagged version: the controller's image to this repository's packages, the wheel to PyPI,
# and the manual to GitHub Pages.
# CONTRIBUTING.md describes the one-time setup.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
env:
  REPOSITORY: ghcr.io/${{ github.repository }}
  TOKEN: ${{ github.token }}

jobs:
  test:
    uses: ./.github/workflows/nightly.yml

  image:
    needs: test
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
      - run: docker swarm init --advertise-addr 127.0.0.1
      - run: scripts/release image "$GITHUB_REF_NAME" "$REPOSITORY"

  package:
    needs: image
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
      - run: docker swarm init --advertise-addr 127.0.0.1
      - run: scripts/release package "$GITHUB_REF_NAME" "$REPOSITORY" amd64 arm64 --source-url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - run: FUNKER_WHEEL=$(realpath dist/*.whl) scripts/test tests/swarm/test_wheel.py --engine unix:///var/run/docker.sock
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist

  publish:
    needs: package
    runs-on: ubuntu-24.04
    environment: pypi
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist
      - uses: pypa/gh-action-pypi-publish@release/v1

  manual:
    needs: publish
    runs-on: ubuntu-24.04
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    permissions:
      contents: read
      pages: write
      id-token: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: actions/configure-pages@v6
        id: pages
      - run: scripts/site --source-url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" --tag "$GITHUB_REF_NAME" --site-url "$SITE_URL/"
        env:
          SITE_URL: ${{ steps.pages.outputs.base_url }}
      - uses: actions/upload-pages-artifact@v5
        with:
          path: build/site
      - uses: actions/deploy-pages@v5
        id: deployment
