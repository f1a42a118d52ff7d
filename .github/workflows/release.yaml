# For a tag vVERSION: runs the gate, pushes amd64 and arm64 images to the repository's own container registry, and drafts
# a release with their manifests and the archives of the commands.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}

env:
  ENGINE: docker

jobs:
  names:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      registry: ${{ steps.names.outputs.registry }}
      tag: ${{ steps.names.outputs.tag }}
    steps:
      - uses: actions/checkout@v4
      - id: names
        name: Check the version and name the images
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::Cargo.toml has version $version, so the tag must be v$version"
            exit 1
          fi
          echo "tag=$version" >> "$GITHUB_OUTPUT"
          echo "registry=ghcr.io/${GITHUB_REPOSITORY,,}" >> "$GITHUB_OUTPUT"

  checks:
    needs: names
    uses: ./.github/workflows/ci.yaml

  archive:
    needs: checks
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: make dist-check
      - uses: actions/upload-artifact@v4
        with:
          name: archive-${{ matrix.runner }}
          path: target/dist/*.tar.gz
          if-no-files-found: error

  # Native runners, because compiling under emulation is many times slower.
  build:
    needs: [names, checks]
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    permissions:
      contents: read
      packages: write
    env:
      REGISTRY: ${{ needs.names.outputs.registry }}
      TAG: ${{ needs.names.outputs.tag }}
      PLATFORMS: linux/${{ matrix.architecture }}
      STANDALONE: "1"
    steps:
      - uses: actions/checkout@v4
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - run: tools/push-images build
      - name: Run the images
        run: |
          docker run --rm "$REGISTRY/broker:$TAG-${PLATFORMS#linux/}" --version
          docker run --rm "$REGISTRY/operator:$TAG-${PLATFORMS#linux/}" --help
          docker run --rm "$REGISTRY/standalone:$TAG-${PLATFORMS#linux/}" understudy --version

  publish:
    needs: [names, archive, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      packages: write
    env:
      REGISTRY: ${{ needs.names.outputs.registry }}
      TAG: ${{ needs.names.outputs.tag }}
      PLATFORMS: linux/amd64,linux/arm64
      STANDALONE: "1"
    steps:
      - uses: actions/checkout@v4
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - run: tools/push-images publish
      - uses: actions/download-artifact@v4
        with:
          pattern: archive-*
          merge-multiple: true
          path: target/dist
      - run: sha256sum -- *.tar.gz > SHA256SUMS
        working-directory: target/dist
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes target/install/* target/dist/*
