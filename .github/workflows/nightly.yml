# `make test-all`, one job for each of its parts.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  parts:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        name: List the parts
        run: |
          parts=$(make -s test-parts)
          names=$(jq -cn --arg parts "$parts" '[$parts | scan("\\S+")]')
          echo "names=$names" >> "$GITHUB_OUTPUT"

  test-all:
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    uses: ./.github/workflows/debian.yml
    with:
      command: >-
        .ci/install mmdebstrap runc patroni zsh fish
        ${{ endsWith(matrix.part, 'arm64') && 'gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user-static' || '' }}
        ${{ matrix.part == 'wheels' && 'qemu-user-static' || '' }}
        ${{ matrix.part == 'browser' && 'chromium' || '' }}
        ${{ matrix.part == 'demos' && 'systemd-container' || '' }}
        && make test-all STRICT_SKIPS=1 PART=${{ matrix.part }}
