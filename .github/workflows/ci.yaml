# The gate runs for every change; `make check-all` runs nightly and on request. Cluster tests use kind.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

env:
  CI: "true"
  CARGO_INCREMENTAL: "0"
  UNDERSTUDY_CLUSTER: kind

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 250
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade test builds the releases from history
      - uses: actions/setup-go@v5
        with:
          go-version: stable
          cache: false
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: 17
      - uses: mamba-org/setup-micromamba@v2
      - name: Install kind
        run: |
          go install sigs.k8s.io/kind@v0.30.0
          echo "$(go env GOPATH)/bin" >> "$GITHUB_PATH"
      # Root is needed to mount small disks and to enter the network namespaces of nodes.
      - name: Gate
        if: github.event_name == 'push' || github.event_name == 'pull_request'
        run: sudo --preserve-env env "PATH=$PATH" .ci/run
      - name: All checks
        if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        run: sudo --preserve-env env "PATH=$PATH" make check-all
      - run: git diff --exit-code
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: e2e
          path: target/e2e*

  # The Dockerfile is what people build; `make e2e` makes the same images without it.
  images:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: docker build --target broker --tag understudy/broker:dev .
      - run: docker build --target operator --tag understudy/operator:dev .
      - run: docker run --rm understudy/broker:dev --version
      - run: docker run --rm understudy/operator:dev --help
