name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
defaults:
  run:
    shell: bash

jobs:
  names:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      version: ${{ steps.names.outputs.version }}
      image: ${{ steps.names.outputs.image }}
    steps:
    - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
    - name: The tag is the version of the code
      id: names
      run: |
        version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
        [[ $GITHUB_REF_NAME == "v$version" ]] || { echo "::error::The tag must be v$version, as in Cargo.toml"; exit 1; }
        echo "version=$version" >> "$GITHUB_OUTPUT"
        # The name of an image has no capital letters.
        echo "image=ghcr.io/${GITHUB_REPOSITORY,,}" >> "$GITHUB_OUTPUT"

  gate:
    needs: names
    uses: ./.github/workflows/suites.yml

  # The slow tests, a chaos run, and the suites that test the packages. The other suites run each night, and do not block a release.
  suite:
    needs: names
    strategy:
      fail-fast: false
      matrix:
        suite: [slow, chaos, packages, systemd]
    uses: ./.github/workflows/suites.yml
    with:
      suite: ${{ matrix.suite }}

  # Without caches, so that nothing from an earlier run gets into a release.
  build:
    needs: [names, gate, suite]
    strategy:
      matrix:
        # Linux builds for both of its architectures, and packs the chart.
        os: [ubuntu-24.04, macos-15]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 240
    steps:
    - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
      with: {persist-credentials: false}
    - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
      with: {go-version: "1.26", cache: false}
    - run: rustup toolchain install
    - run: make release
      env:
        IMAGE: ${{ needs.names.outputs.image }}
    - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
      with:
        name: dist-${{ matrix.os }}
        path: target/dist/roster*
        if-no-files-found: error

  publish:
    needs: [names, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      VERSION: ${{ needs.names.outputs.version }}
      IMAGE: ${{ needs.names.outputs.image }}:${{ needs.names.outputs.version }}
    steps:
    - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
      with: {persist-credentials: false}
    - uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
      with:
        pattern: dist-*
        path: dist
        merge-multiple: true
    - uses: docker/setup-qemu-action@c7c53464625b32c7a7e944ae62b3e17d2b600130 # v3.7.0
    - uses: docker/setup-buildx-action@8d2750c68a42422c14e847fe6c8ac0403b4cbd6f # v3.12.0
    - uses: docker/login-action@c94ce9fb468520275223c153574b00df6fe4bcc9 # v3.7.0
      with:
        registry: ghcr.io
        username: ${{ github.actor }}
        password: ${{ github.token }}

    - name: Take the binaries from the packages
      run: |
        for arch in amd64 arm64; do
          dpkg-deb --extract "dist/roster_${VERSION}_$arch.deb" "$RUNNER_TEMP/$arch"
          install -D "$RUNNER_TEMP/$arch/usr/bin/roster" "target/binaries/$arch/roster"
        done
    - name: Try the image, and publish it
      run: |
        build=(docker buildx build . --file deploy/Dockerfile --build-arg BINARY=packaged --tag "$IMAGE"
          --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY")
        for arch in amd64 arm64; do
          "${build[@]}" --platform "linux/$arch" --load
          docker run --detach --name "$arch" --platform "linux/$arch" "$IMAGE"
          docker exec "$arch" roster health --ready --wait --timeout 120s || { docker logs "$arch"; exit 1; }
        done
        "${build[@]}" --platform linux/amd64,linux/arm64 --push
    - name: Draft the release
      env:
        GH_TOKEN: ${{ github.token }}
        PRERELEASE: ${{ contains(env.VERSION, '-') }}
      run: |
        (cd dist && sha256sum roster* > SHA256SUMS)
        gh release create "v$VERSION" dist/* --draft --verify-tag --prerelease="$PRERELEASE" --title "Roster $VERSION" \
          --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/v$VERSION/CHANGELOG.md). The image is \`$IMAGE\`."
