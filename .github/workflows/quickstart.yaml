# Follows the manual as a new user would: the quickstart and the demo on kind without root, and the command on macOS.
name: Quickstart

on:
  pull_request:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: quickstart-${{ github.ref }}
  cancel-in-progress: true

jobs:
  kind:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    env:
      CLUSTER: kind # Otherwise `make demo` would pass with only its SQLite tour if kind were unusable.
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: actions/setup-python@v6
        with: {python-version: "3.13"}
      - uses: azure/setup-helm@v5
        with: {version: v3.19.0}
      - uses: helm/kind-action@v1
        with: {install_only: true, version: v0.30.0, kubectl_version: v1.34.0}
      - name: Install the operator
        run: |
          make install
          echo "KUBECONFIG=$HOME/.local/state/matriarch/kind-dev.kubeconfig" >>"$GITHUB_ENV"
      - name: Follow the quickstart
        run: |
          pipx install .
          eval "$(make --silent sample | grep '^export ')"
          eval "$(make --silent bucket | grep '^export ')"
          .ci/quickstart
      - name: Run the demo on a new cluster
        run: |
          make cluster-down
          echo "KUBECONFIG=$HOME/.local/state/matriarch/kind-demo.kubeconfig" >>"$GITHUB_ENV"
          make demo
      - name: Show the cluster's state
        if: failure()
        run: |
          kubectl get pods,events --all-namespaces
          kubectl logs --namespace matriarch-system --selector app.kubernetes.io/component=operator --tail=200
      - name: Check that nothing keeps running
        run: |
          make cluster-down
          test -z "$(docker ps --quiet)"

  macos:
    runs-on: macos-15
    timeout-minutes: 15
    strategy:
      matrix:
        python: ["3.11", "3.15"]
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - name: Install the command
        run: |
          python -m venv "$RUNNER_TEMP/venv"
          "$RUNNER_TEMP/venv/bin/pip" install .
      - name: Run its demo outside the checkout
        working-directory: ${{ runner.temp }}
        run: venv/bin/matriarch demo --no-serve
