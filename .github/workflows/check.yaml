# Runs the static checks and the unit tests on the oldest and the newest Python.
name: Check

on:
  pull_request:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: check-${{ github.ref }}
  cancel-in-progress: true

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 25
    strategy:
      fail-fast: false
      matrix:
        include:
          - {python: "3.11", helm: v3.19.0}
          - {python: "3.15", helm: v4.2.0}
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - uses: azure/setup-helm@v5
        with:
          version: ${{ matrix.helm }}
      - run: make check
        env:
          # Otherwise set-up may prefer the runner's own Python.
          PYTHON: python${{ matrix.python }}
