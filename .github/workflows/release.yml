# Publishes the wheel, the SDKs and the image for a tag such as v0.3.0. CONTRIBUTING.md lists the variables and secrets.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  wheel:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - name: Build the wheel
        run: |
          sed -n '/^setuptools==/,/[^\\]$/p' requirements-dev.txt > "$RUNNER_TEMP/backend.txt"
          python -m pip install --require-hashes -r "$RUNNER_TEMP/backend.txt"
          python -m pip wheel --no-index --no-deps --no-build-isolation --wheel-dir dist .
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - name: Build the SDKs
        run: |
          python -m pip wheel --no-index --no-deps --no-build-isolation --wheel-dir dist ./sdk/python
          make npm-package PYTHON=python
      - name: Compare the tag with the version
        run: |
          if [ ! -f "dist/freecloud-${GITHUB_REF_NAME#v}-py3-none-any.whl" ]; then
            echo "::error::the tag $GITHUB_REF_NAME does not match the version in pyproject.toml"
            exit 1
          fi
      - uses: actions/upload-artifact@v4
        with:
          name: wheel
          path: dist/
          if-no-files-found: error

  test:
    uses: ./.github/workflows/test.yml

  nightly:
    uses: ./.github/workflows/nightly.yml

  release:
    needs: [wheel, test, nightly]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: wheel
      - name: Attach the wheel to the tag's release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release view "$GITHUB_REF_NAME" > /dev/null 2>&1 ||
            gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See CHANGELOG.md."
          gh release upload "$GITHUB_REF_NAME" ./*.whl ./*.tgz --clobber

  image:
    needs: [wheel, test, nightly]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: read
      packages: write
    env:
      REGISTRY: ${{ vars.IMAGE_REGISTRY }}
    steps:
      - name: Check that a registry is named
        if: env.REGISTRY == ''
        run: |
          echo "::error::set the repository variable IMAGE_REGISTRY to the host name of a container registry"
          exit 1
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: docker/setup-qemu-action@v3
        with:
          platforms: arm64
      - uses: docker/setup-buildx-action@v3
      # The job's token is used only on request, so that it never goes to another company's registry.
      - uses: docker/login-action@v3
        with:
          registry: ${{ env.REGISTRY }}
          username: ${{ secrets.REGISTRY_USERNAME || github.actor }}
          password: ${{ vars.REGISTRY_AUTH == 'github' && github.token || secrets.REGISTRY_PASSWORD }}
      - id: metadata
        uses: docker/metadata-action@v5
        with:
          images: ${{ env.REGISTRY }}/${{ vars.IMAGE_NAME || github.repository }}
          tags: type=pep440,pattern={{version}}
      - uses: docker/build-push-action@v6
        with:
          context: .
          platforms: linux/amd64,linux/arm64
          push: true
          tags: ${{ steps.metadata.outputs.tags }}
          labels: ${{ steps.metadata.outputs.labels }}
