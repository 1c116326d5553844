# Runs each job of the release tier on a machine of its own. tests/README.md lists the jobs.
name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      jobs: ${{ steps.list.outputs.jobs }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: |
          names=$(scripts/test release --list)
          jobs=$(jq --raw-input --null-input --compact-output '[inputs]' <<< "$names")
          echo "jobs=$jobs" >> "$GITHUB_OUTPUT"

  job:
    needs: list
    name: ${{ matrix.job }}
    strategy:
      fail-fast: false
      matrix:
        job: ${{ fromJSON(needs.list.outputs.jobs) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 150  # the job `local` takes about two hours on two slow cores
    env:
      JOB: ${{ matrix.job }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0  # the upgrade tests unpack earlier releases
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      # The tests install Traefik, SeaweedFS and the lab's Python with it.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: sudo --preserve-env=CI env "PATH=$PATH" scripts/test release "$JOB"
      # The job ran as root, and the upload fails on a directory that it can't read.
      - if: always()
        run: if [ -d build ]; then sudo chown -R "$(id -u):$(id -g)" build; fi
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: results-${{ matrix.job }}
          path: build/release
