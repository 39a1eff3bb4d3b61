# Untried: this passes actionlint, but has never run on GitHub. See docs/dev/releasing.md.
name: Release

on:
  workflow_dispatch:
    inputs:
      publish:
        description: Tag and publish. Otherwise the run only tests, and keeps the files.
        type: boolean
        default: false

permissions:
  contents: read

concurrency: release

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # for the tags
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - run: python -m scripts.release check

  ci:
    needs: check
    uses: ./.github/workflows/debian.yml
    with:
      command: .ci/run

  gate:
    needs: check
    uses: ./.github/workflows/nightly.yml
    with:
      gate: true

  build:
    needs: check
    uses: ./.github/workflows/debian.yml
    with:
      command: >-
        .ci/install mmdebstrap gcc-aarch64-linux-gnu libc6-dev-arm64-cross
        && make setup && .venv/bin/python -m scripts.release build
      artifact: release

  publish:
    if: inputs.publish
    needs: [ci, gate, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: build/release
      - name: Tag and publish
        env:
          GH_TOKEN: ${{ github.token }}
          GIT_COMMITTER_NAME: ${{ github.actor }}
          GIT_COMMITTER_EMAIL: ${{ github.actor_id }}+${{ github.actor }}@users.noreply.github.com
        run: python -m scripts.release tag publish --tested-elsewhere

  push:
    needs: publish
    runs-on: ubuntu-24.04 # has podman and Helm
    timeout-minutes: 30
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: build/release
      - name: Push the images and the chart
        env:
          TOKEN: ${{ github.token }}
          REGISTRY: ${{ vars.REGISTRY }}
        run: |
          : "${REGISTRY:?set this variable of the repository (docs/dev/releasing.md), and run this job again}"
          echo "$TOKEN" | podman login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin
          echo "$TOKEN" | helm registry login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin
          python -m scripts.release push --to "$REGISTRY/$GITHUB_REPOSITORY"
