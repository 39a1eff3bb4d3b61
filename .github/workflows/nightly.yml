# `make test-all`, one job for each part or case. Some exceed a standard runner's memory or disk.
# Those run only if the repository's variable LARGE_RUNNER names a larger one.
# The parts `k3s-*` test K3s's latest release.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:
    inputs:
      gate:
        description: Run only the gate's parts, with a seed that follows from the commit.
        type: boolean
        default: false

permissions:
  contents: read

jobs:
  parts:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
      large: ${{ steps.list.outputs.large }}
      seed: ${{ steps.list.outputs.seed }} # "Re-run failed jobs" keeps it
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - id: list
        name: List the parts
        env:
          LARGE_RUNNER: ${{ vars.LARGE_RUNNER }}
          ONLY_GATE: ${{ inputs.gate }}
        run: |
          parts=$(python -m scripts.parts list)
          seed=$(od -An -N3 -tu4 /dev/urandom)
          if [ "$ONLY_GATE" = true ]; then
            parts=$(python -m scripts.parts list gate)
            seed=0x${GITHUB_SHA:0:6}
          fi
          echo "seed=$((seed))" >> "$GITHUB_OUTPUT"
          # ci.yml and release.yml have their own jobs for the part `ci`.
          names=$(echo "$parts" | jq -cRn '[inputs] - ["ci"]')
          large=$(python -m scripts.parts list large | jq -cRn --argjson names "$names" '[inputs | select(IN($names[]))]')
          if [ -z "$LARGE_RUNNER" ]; then
            echo "::warning::Not run, because LARGE_RUNNER is not set: $large"
            names=$(echo "$names" | jq -c --argjson large "$large" '. - $large')
          fi
          echo "large=$large" >> "$GITHUB_OUTPUT"
          echo "names=$names" >> "$GITHUB_OUTPUT"

  test-all:
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    uses: ./.github/workflows/debian.yml
    with:
      runner: ${{ contains(fromJSON(needs.parts.outputs.large), matrix.part) && vars.LARGE_RUNNER || 'ubuntu-24.04' }}
      command: >-
        case ${{ matrix.part }} in k3s-*)
        export K3S=/opt/k3s-release/k3s K3S_INSTALLER=/opt/k3s-release/install.sh
        && release=https://github.com/k3s-io/k3s/releases/latest/download
        && curl -fsSL --retry 3 --create-dirs -o $K3S $release/k3s -o $K3S_INSTALLER https://get.k3s.io
        && curl -fsSL --retry 3 $release/sha256sum-amd64.txt | grep ' k3s$' | (cd ${K3S%/*} && sha256sum -c);;
        esac
        && make programs/parts
        && make test-all STRICT_SKIPS=1 PART=${{ matrix.part }} SEED=${{ needs.parts.outputs.seed }}
