name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        # The oldest system decides which glibc the binary needs.
        os: [ubuntu-22.04, ubuntu-22.04-arm, macos-15]
    runs-on: ${{ matrix.os }}
    steps:
    - uses: actions/checkout@v4
    - uses: azure/setup-helm@v4
    - run: make release
    - uses: actions/upload-artifact@v4
      with:
        name: ${{ matrix.os }}
        path: target/dist

  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
    - uses: actions/download-artifact@v4
      with:
        path: dist
        merge-multiple: true
    # Each build has the chart, with other bytes, and only one of them is kept.
    - run: cd dist && rm SHA256SUMS && shasum -a 256 -- * > ../SHA256SUMS && mv ../SHA256SUMS .
    - run: gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --repo "$GITHUB_REPOSITORY"
      env:
        GH_TOKEN: ${{ github.token }}
