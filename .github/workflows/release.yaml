# Builds and publishes a release from a tag such as v0.5.0. CONTRIBUTING.md lists the settings that it needs.
# Every week it rebuilds the latest release's images with Debian's updates, and publishes them as VERSION-YYYYMMDD.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

env:
  REGISTRY: ${{ vars.IMAGE_REGISTRY }}

jobs:
  version:
    if: github.event_name == 'push' || vars.IMAGE_REGISTRY != ''
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      ref: ${{ steps.choose.outputs.ref }}
      tag: ${{ steps.choose.outputs.tag }}
    steps:
      - name: Choose the sources and the images' tag
        id: choose
        run: |
          if [ "$GITHUB_EVENT_NAME" = push ]; then
            printf 'ref=%s\ntag=%s\n' "$GITHUB_SHA" "${GITHUB_REF_NAME#v}" >> "$GITHUB_OUTPUT"
          else
            latest=$(gh release list --repo "$GITHUB_REPOSITORY" --json tagName,isLatest --jq '.[] | select(.isLatest).tagName')
            if [ -n "$latest" ]; then
              printf 'ref=%s\ntag=%s\n' "refs/tags/$latest" "${latest#v}-$(date -u +%Y%m%d)" >> "$GITHUB_OUTPUT"
            fi
          fi
        env:
          GH_TOKEN: ${{ github.token }}

  files:
    if: github.event_name == 'push'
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
    needs: [version, files]
    # A weekly run skips the job `files`.
    if: ${{ !cancelled() && needs.version.outputs.tag != '' && (needs.files.result == 'success' || github.event_name == 'schedule') }}
    strategy:
      matrix:
        image: [operator, postgres, postgres-18]
        arch: [amd64, arm64]
    runs-on: ${{ matrix.arch == 'arm64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 45
    permissions:
      contents: read
      id-token: write
    env:
      IMAGE: ${{ matrix.image }}
      NAME: ${{ vars.IMAGE_REGISTRY }}/${{ matrix.image }}:${{ needs.version.outputs.tag }}-${{ matrix.arch }}
      PYTHONPATH: "operator:."
    steps:
      - uses: actions/checkout@v4
        with:
          ref: ${{ needs.version.outputs.ref }}
          persist-credentials: false
      - uses: actions/setup-python@v5
        with: {python-version: "3.13"}
      - uses: sigstore/cosign-installer@v4.1.2
      - name: Build the image
        run: |
          built=$(python -m dev.images build "$IMAGE" --refresh --env)
          docker tag "${built#*=}" "$NAME"
      - name: Check that the image starts
        run: python -m dev.start_check "$IMAGE" "$NAME"
      - name: Check that the build found the fixed pgvector and pglogical
        run: docker run --rm --entrypoint sh "$NAME" -c '! ls /usr/share/matriarch/outdated 2> /dev/null'
      - name: Write the SBOM
        uses: anchore/sbom-action@v0
        with:
          image: docker:${{ env.NAME }}
          format: spdx-json
          output-file: sbom.spdx.json
          upload-artifact: false
          upload-release-assets: false
      - name: Log in to the registry
        run: docker login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<<"$PASSWORD"
        env:
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - name: Push the image and attach its signed SBOM
        run: |
          docker push "$NAME"
          digest=$(docker buildx imagetools inspect "$NAME" --format '{{json .Manifest}}' | jq -er .digest)
          cosign attest --yes --type spdxjson --predicate sbom.spdx.json "$REGISTRY/$IMAGE@$digest"

  sign:
    needs: [version, images]
    if: ${{ !cancelled() && needs.images.result == 'success' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      id-token: write
    env:
      TAG: ${{ needs.version.outputs.tag }}
    steps:
      - uses: sigstore/cosign-installer@v4.1.2
      - name: Log in to the registry
        run: docker login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<<"$PASSWORD"
        env:
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - name: Join the architectures under one tag, and sign it
        run: |
          for image in operator postgres postgres-18; do
            name="$REGISTRY/$image:$TAG"
            docker buildx imagetools create --tag "$name" "$name-amd64" "$name-arm64"
            digest=$(docker buildx imagetools inspect "$name" --format '{{json .Manifest}}' | jq -er .digest)
            cosign sign --yes --recursive "$REGISTRY/$image@$digest"
          done

  publish:
    needs: [files, sign]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with: {name: dist, path: dist}
      - name: Push the chart
        run: |
          helm registry login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<<"$PASSWORD"
          helm push dist/matriarch-*.tgz "oci://$REGISTRY/charts"
        env:
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - name: Create the release
        run: gh release create "$GITHUB_REF_NAME" dist/* --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes
        env:
          GH_TOKEN: ${{ github.token }}
