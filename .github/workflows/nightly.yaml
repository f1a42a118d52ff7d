# `make check-all`, with one job for each part.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: nightly-${{ github.ref }}

jobs:
  checks:
    strategy:
      fail-fast: false
      matrix:
        part: [basic, simulation, clients, management, combination, overload, kubernetes, packaging]
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The upgrade tests build the releases from history.
      - uses: ./.github/actions/check
        with:
          name: ${{ matrix.part }}
          command: make check-all PARTS=${{ matrix.part }}

  # An advisory can be published while nothing here changes.
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: make advisories
