# Runs one command as root on Debian 12, with the whole history and the toolchains that tests need.
name: Debian 12

on:
  workflow_call:
    inputs:
      command:
        description: The shell command to run in the checkout.
        type: string
        required: true
      runner:
        description: The label of the runner.
        type: string
        default: ubuntu-24.04
      artifact:
        description: A folder in build/ to keep under its name, if the command passes.
        type: string
        default: ""
      save-caches:
        description: Save the caches if the command passes. One copy takes gigabytes, so only CI does.
        type: boolean
        default: false

permissions:
  contents: read

jobs:
  run:
    runs-on: ${{ inputs.runner }}
    timeout-minutes: 150 # the longest part takes 45 minutes, and cold caches add to that
    container:
      image: buildpack-deps:bookworm # Debian 12 with git and gcc
      # Tests mount loop devices, which appear only in the host's /dev, and create network
      # namespaces and cgroups. --init reaps the children of the processes that they kill.
      options: --privileged --cgroupns=host --init --volume /dev:/dev
    env:
      # HOME belongs to the runner's user here, and pip refuses a cache that another user owns.
      PIP_CACHE_DIR: /var/cache/ci/pip
      GOCACHE: /var/cache/ci/go-build
      GOMODCACHE: /var/cache/ci/go-mod
      npm_config_cache: /var/cache/ci/npm
      MAVEN_OPTS: -Dmaven.repo.local=/var/cache/ci/maven
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the upgrade tests run earlier commits
          persist-credentials: false

      - name: Install Debian's Python, and Maven
        timeout-minutes: 10
        env:
          DEBIAN_FRONTEND: noninteractive
        run: |
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
          apt-get -qq update
          apt-get -qq install --no-install-recommends -y python3-venv maven zstd

      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: "25"

      - id: go
        uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          check-latest: true # a go.mod may ask for a recent patch release
          cache: false

      - uses: actions/setup-node@v7 # for Azurite, the emulator of Azure Blob Storage
        with:
          node-version: "26"
          package-manager-cache: false

      - uses: mamba-org/setup-micromamba@v3 # for the newest Python, SeaweedFS, rclone and Kubernetes
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
          post-cleanup: none

      - id: caches
        name: Restore the download and Go build caches
        uses: actions/cache/restore@v6
        with:
          path: /var/cache/ci
          key: ci-go${{ steps.go.outputs.go-version }}-${{ hashFiles('requirements/*.txt', 'conformance/**/go.sum', 'conformance/**/pom.xml', 'conformance/**/package-lock.json') }}
          restore-keys: ci-go${{ steps.go.outputs.go-version }}-

      - name: ${{ inputs.command }}
        env:
          COMMAND: ${{ inputs.command }}
        run: sh -c "$COMMAND"

      - if: inputs.artifact != ''
        uses: actions/upload-artifact@v7
        with:
          name: ${{ inputs.artifact }}
          path: build/${{ inputs.artifact }}
          if-no-files-found: error

      - name: Save the caches
        if: inputs.save-caches && steps.caches.outputs.cache-hit != 'true'
        uses: actions/cache/save@v6
        with:
          path: /var/cache/ci
          key: ${{ steps.caches.outputs.cache-primary-key }}
