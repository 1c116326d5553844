# .github/workflows/deploy.yml: deploys the project's functions whenever `main` changes.
#
# FUNKER_KEY is a secret of the repository: the text of the key file. FUNKER_PACKAGE is a variable:
# where pip finds Funker, such as a wheel's address.
#
# Branches must not be able to push these images: see README.md, "Protect production's images".
name: Deploy functions
on:
  push:
    branches: [main]
concurrency: deploy-functions
permissions:
  contents: read
  packages: write

jobs:
  deploy:
    runs-on: ubuntu-latest
    env:
      FUNKER_KEY: ${{ secrets.FUNKER_KEY }}
      FUNKER_PACKAGE: ${{ vars.FUNKER_PACKAGE }}
      # Names of packages are in lower case.
      FUNKER_REGISTRY: ghcr.io/example/shop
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
          funker deploy --key "$RUNNER_TEMP/funker.key"
