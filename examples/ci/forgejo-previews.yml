# .forgejo/workflows/previews.yml, or .gitea/workflows/previews.yml: each pull request gets a preview,
# and a comment with the link.
#
# FUNKER_PREVIEW_KEY is a secret of the repository: the file of a key for `funker.fleet:preview`.
# REGISTRY_TOKEN is another: a token that may write packages. FUNKER_PACKAGE is a variable: where pip
# finds Funker. The runner's image needs Docker.
on:
  pull_request:
    types: [opened, reopened, synchronize, closed]
# A removal waits for the deploy before it. Gitea ignores this setting before version 1.26.
concurrency:
  group: preview-${{ github.event.number }}
  cancel-in-progress: false
env:
  NUMBER: ${{ github.event.number }}
  FUNKER_KEY: ${{ secrets.FUNKER_PREVIEW_KEY }}
  FUNKER_PACKAGE: ${{ vars.FUNKER_PACKAGE }}

jobs:
  deploy:
    # Requests from forks get no secrets, and no preview.
    if: github.event.action != 'closed' && github.event.pull_request.head.repo.full_name == github.repository
    runs-on: ubuntu-latest
    env:
      FUNKER_REGISTRY: git.example.com/example
      TOKEN: ${{ secrets.REGISTRY_TOKEN }}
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
      - if: github.event.action == 'opened'
        env:
          TOKEN: ${{ github.token }}
        run: |
          curl -fsS "$GITHUB_API_URL/repos/$GITHUB_REPOSITORY/issues/$NUMBER/comments" \
            -H "Authorization: token $TOKEN" -H "Content-Type: application/json" \
            -d "{\"body\": \"Preview: https://web-$NUMBER.preview.example.com\"}"

  remove:
    if: github.event.action == 'closed' && github.event.pull_request.head.repo.full_name == github.repository
    runs-on: ubuntu-latest
    steps:
      - uses: actions/setup-python@v5
        with:
          python-version: "3.15"
      - run: pip install "$FUNKER_PACKAGE"
      - run: |
          (umask 077; echo "$FUNKER_KEY" > "$RUNNER_TEMP/funker.key")
          funker rm --key "$RUNNER_TEMP/funker.key" --environment "shop/preview/$NUMBER"
