# For a tag vVERSION: pushes amd64 and arm64 images to the repository's own container registry, and drafts a release
# with the manifests for them.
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

  # Native runners, because compiling under emulation is many times slower.
  build:
    needs: names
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
    steps:
      - uses: actions/checkout@v4
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - run: tools/push-images build
      - name: Run both images
        run: |
          docker run --rm "$REGISTRY/broker:$TAG-${PLATFORMS#linux/}" --version
          docker run --rm "$REGISTRY/operator:$TAG-${PLATFORMS#linux/}" --help

  publish:
    needs: [names, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      packages: write
    env:
      REGISTRY: ${{ needs.names.outputs.registry }}
      TAG: ${{ needs.names.outputs.tag }}
      PLATFORMS: linux/amd64,linux/arm64
    steps:
      - uses: actions/checkout@v4
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - run: tools/push-images publish
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes target/install/*
