name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/ci.yaml

  release-check:
    uses: ./.github/workflows/release-check.yaml

  publish:
    needs: [checks, release-check]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
      packages: write
    env:
      REGISTRY: ${{ vars.REGISTRY }}  # The chart and the manifests name the image there.
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09  # v5.1.0
        with:
          persist-credentials: false
      - uses: actions/setup-python@ece7cb06caefa5fff74198d8649806c4678c61a1  # v6.3.0
        with:
          python-version: |
            3.15
            3.14
      - name: Build the artifacts
        run: make release REGISTRY="${REGISTRY:?set this repository variable to HOST/NAMESPACE}"
      - name: Check that the tag names the built version
        run: ls "dist/crdt-replicator-${GITHUB_REF_NAME#v}.tgz"
      - uses: docker/setup-qemu-action@96fe6ef7f33517b61c61be40b68a1882f3264fb8  # v4.2.0
      - uses: docker/setup-buildx-action@37fe631027851001ddb9b187196cc803df7f5f0e  # v4.3.0
      - name: Publish the image, the chart and the wheels
        env:
          GH_TOKEN: ${{ github.token }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_TOKEN: ${{ secrets.REGISTRY_TOKEN }}
        run: |
          version=${GITHUB_REF_NAME#v}
          login=("${REGISTRY%%/*}" --username "$REGISTRY_USER" --password-stdin)
          docker login "${login[@]}" <<<"$REGISTRY_TOKEN"
          helm registry login "${login[@]}" <<<"$REGISTRY_TOKEN"
          docker buildx build --platform linux/amd64,linux/arm64 --push \
            --tag "$REGISTRY/crdt-replicator:$version" .
          helm push "dist/crdt-replicator-$version.tgz" "oci://$REGISTRY/charts"
          gh release create "$GITHUB_REF_NAME" --verify-tag dist/crdt* dist/SHA256SUMS \
            --notes "See CHANGELOG.md."
