# Tests and publishes a release from a tag such as v0.8.0. CONTRIBUTING.md lists the settings that it needs.
# Every week it does the same for the latest release with current packages, as VERSION-YYYYMMDD.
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
      tag: ${{ steps.choose.outputs.tag }}
      rebuild: ${{ steps.choose.outputs.rebuild }}
      version: ${{ steps.choose.outputs.version }}
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - name: Choose the sources and the version
        id: choose
        run: |
          : "${REGISTRY:?set the repository variable IMAGE_REGISTRY}"
          if [ "$GITHUB_EVENT_NAME" = push ]; then
            tag=$GITHUB_REF_NAME
            rebuild=""
            grep -qxF "__version__ = \"${tag#v}\"" operator/matriarch/__init__.py ||
              { echo "::error::$tag is not the version in operator/matriarch/__init__.py"; exit 1; }
          else
            tag=$(gh release list --repo "$GITHUB_REPOSITORY" --json tagName,isLatest --jq '.[] | select(.isLatest).tagName')
            rebuild=$(date -u +%Y%m%d)
          fi
          printf 'tag=%s\nrebuild=%s\nversion=%s\n' "$tag" "$rebuild" "${tag#v}${rebuild:+-$rebuild}" >>"$GITHUB_OUTPUT"
        env:
          GH_TOKEN: ${{ github.token }}

  test:
    needs: version
    if: needs.version.outputs.tag != ''
    uses: ./.github/workflows/tests.yaml
    with:
      ref: refs/tags/${{ needs.version.outputs.tag }}
      # A new release needs every area. A rebuild has the same sources, and repeats only the core.
      areas: ${{ github.event_name == 'schedule' && '["core"]' || '' }}
      package-source: pgdg

  images:
    needs: [version, test]
    strategy:
      fail-fast: false
      matrix:
        image: [operator, postgres, postgres-18, cli]
        arch: [amd64, arm64]
    runs-on: ${{ matrix.arch == 'arm64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 45
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v6
        with:
          ref: refs/tags/${{ needs.version.outputs.tag }}
          persist-credentials: false
      - uses: actions/setup-python@v6
        with: {python-version: "3.13"}
      - uses: sigstore/cosign-installer@v4.1.2
      - run: make venv && sudo dev/setup.sh skopeo
      - name: Log in to the registry
        run: docker login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<<"$PASSWORD"
        env:
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - name: Build, check and push the image
        id: push
        run: |
          pinned=$(.venv/bin/python -m dev.release_images "$IMAGE" "$REGISTRY/$IMAGE:$TAG")
          echo "image=$REGISTRY/$IMAGE@${pinned##*@}" >>"$GITHUB_OUTPUT"
        env:
          IMAGE: ${{ matrix.image }}
          TAG: ${{ needs.version.outputs.version }}-${{ matrix.arch }}
          MATRIARCH_PACKAGE_SOURCE: pgdg
          MATRIARCH_REFRESH: "1"
          PYTHONPATH: "operator:."
      - name: Write the SBOM
        uses: anchore/sbom-action@v0
        with:
          image: registry:${{ steps.push.outputs.image }}
          format: spdx-json
          output-file: sbom.spdx.json
          upload-artifact: false
          upload-release-assets: false
      - name: Attach the signed SBOM
        run: cosign attest --yes --type spdxjson --predicate sbom.spdx.json "$IMAGE"
        env:
          IMAGE: ${{ steps.push.outputs.image }}

  sign:
    needs: [version, test, images]
    # An image that failed to build must not hold back the security updates of the others.
    if: ${{ !cancelled() && needs.test.result == 'success' }}
    strategy:
      fail-fast: false
      matrix:
        image: [operator, postgres, postgres-18, cli]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      id-token: write
    steps:
      - uses: sigstore/cosign-installer@v4.1.2
      - name: Log in to the registry
        run: docker login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<<"$PASSWORD"
        env:
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - name: Join the architectures under one tag, and sign it
        run: |
          name="$REGISTRY/$IMAGE:$VERSION"
          docker buildx imagetools create --tag "$name" "$name-amd64" "$name-arm64"
          digest=$(docker buildx imagetools inspect "$name" --format '{{json .Manifest}}' | jq -er .digest)
          cosign sign --yes --recursive "$REGISTRY/$IMAGE@$digest"
        env:
          IMAGE: ${{ matrix.image }}
          VERSION: ${{ needs.version.outputs.version }}

  publish:
    needs: [version, images, sign]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    env:
      TAG: ${{ needs.version.outputs.tag }}
      REBUILD: ${{ needs.version.outputs.rebuild }}
    steps:
      - uses: actions/checkout@v6
        with:
          ref: refs/tags/${{ needs.version.outputs.tag }}
          persist-credentials: false
      - uses: actions/setup-python@v6
        with: {python-version: "3.13"}
      - uses: azure/setup-helm@v5
        with: {version: v3.19.0}
      - run: sudo dev/setup.sh skopeo
      - name: Log in to the registry
        run: docker login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<<"$PASSWORD"
        env:
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - run: make release "REGISTRY=$REGISTRY" "REBUILD=$REBUILD" PUSHED=1
      - name: Publish the files
        run: |
          if [ -z "$REBUILD" ]; then
            gh release create "$TAG" dist/* --verify-tag --generate-notes
          else
            mv dist/install.yaml "install-$REBUILD.yaml"
            gh release upload "$TAG" "install-$REBUILD.yaml"
          fi
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
