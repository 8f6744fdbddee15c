# Runs every test area once a week. The release workflow calls it for `make test` alone.
name: Tests

on:
  schedule:
    - cron: "43 1 * * 6"
  workflow_dispatch:
  workflow_call:
    inputs:
      ref: {type: string, required: true}
      areas: {type: string, required: true, description: A JSON list of areas}
      package-source: {type: string, required: true}

permissions:
  contents: read

jobs:
  areas:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      all: ${{ steps.list.outputs.all }}
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - id: list
        run: |
          python3 -c 'import json, sys, tomllib; print("all=" + json.dumps(list(tomllib.load(sys.stdin.buffer))))' \
            <tests/areas.toml >>"$GITHUB_OUTPUT"

  test:
    needs: areas
    strategy:
      fail-fast: false
      matrix:
        area: ${{ fromJSON(inputs.areas || needs.areas.outputs.all) }}
    runs-on: ${{ vars.TEST_RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v6
        with:
          ref: ${{ inputs.ref }}
          persist-credentials: false
      - name: Prepare GitHub's runner for kubebox
        if: runner.environment == 'github-hosted'
        run: |
          # Docker's default policy would drop the traffic between the nodes.
          sudo iptables --policy FORWARD ACCEPT
          # Without micromamba, set-up compiles Kubernetes and some tests are skipped.
          "$CONDA/bin/conda" create --yes --prefix "$RUNNER_TEMP/mamba" --override-channels --channel conda-forge micromamba
          sudo ln -s "$RUNNER_TEMP/mamba/bin/micromamba" /usr/local/bin/
      - name: Run the tests
        run: sudo env "PATH=$PATH" CI=true make "$TARGET" "AREA=$AREA" "PACKAGE_SOURCE=$SOURCE"
        env:
          TARGET: ${{ matrix.area == 'core' && 'test' || 'test-area' }}
          AREA: ${{ matrix.area }}
          SOURCE: ${{ inputs.package-source || 'debian' }}
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: reports-${{ matrix.area }}
          path: build/reports
