# Builds and publishes a release from a tag such as v0.4.0. CONTRIBUTING.md lists the settings that it needs.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

env:
  REGISTRY: ${{ vars.IMAGE_REGISTRY }}

jobs:
  files:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - uses: actions/setup-python@v5
        with: {python-version: "3.13"}
      - run: make check
      - name: Build the chart, the wheel and install.yaml
        run: .venv/bin/python -m dev.release --tag "$GITHUB_REF_NAME" --registry "$REGISTRY" --out dist
        env: {PYTHONPATH: "operator:."}
      - uses: actions/upload-artifact@v4
        with: {name: dist, path: dist, if-no-files-found: error}

  images:
    needs: files
    strategy:
      matrix:
        image: [operator, postgres]
        arch: [amd64, arm64]
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    env:
      IMAGE: ${{ matrix.image }}
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - name: Log in to the registry
        run: docker login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<<"$PASSWORD"
        env:
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - name: Build and push the image
        run: |
          name="$REGISTRY/$IMAGE:${GITHUB_REF_NAME#v}-$ARCH"
          docker build --file "images/$IMAGE/Containerfile" --tag "$name" .
          docker push "$name"

  postgres-18:
    needs: files
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - uses: actions/setup-python@v5
        with: {python-version: "3.13"}
      - uses: mamba-org/setup-micromamba@v2
      - name: Log in to the registry
        run: docker login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<<"$PASSWORD"
        env:
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - name: Build and push the image, for x86-64 only
        run: |
          built=$(python -m dev.images build postgres-18 --env)
          name="$REGISTRY/postgres-18:${GITHUB_REF_NAME#v}"
          docker tag "${built#*=}" "$name"
          docker push "$name"

  publish:
    needs: [images, postgres-18]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with: {name: dist, path: dist}
      - name: Log in to the registry
        run: |
          docker login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<<"$PASSWORD"
          helm registry login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<<"$PASSWORD"
        env:
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - name: Join the architectures under one tag, and push the chart
        run: |
          for image in operator postgres; do
            name="$REGISTRY/$image:${GITHUB_REF_NAME#v}"
            docker buildx imagetools create --tag "$name" "$name-amd64" "$name-arm64"
          done
          helm push dist/matriarch-*.tgz "oci://$REGISTRY/charts"
      - name: Create the release
        run: gh release create "$GITHUB_REF_NAME" dist/* --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes
        env:
          GH_TOKEN: ${{ github.token }}
