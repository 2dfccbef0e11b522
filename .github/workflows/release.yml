# Publishes the files of `cargo xtask package` for a tag such as v1.2.3: all of them in a GitHub release, and the image in GitHub's registry.
# Nothing is built until the tests have passed on every platform.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions: {}

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag names this version
        run: test "$GITHUB_REF_NAME" = "v$(cargo pkgid --package althing | sed 's/.*[#@]//')"

  test:
    needs: version
    uses: ./.github/workflows/test.yml
    permissions:
      contents: read

  linux:
    needs: test
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The packages need this system's glibc or a newer one, and the image takes its libraries from here.
    container: docker.io/library/rust:1.100-bookworm
    timeout-minutes: 300
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Let Git read the checkout, which the container's user does not own
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Update the libraries and certificates that go into the image
        run: apt-get update && apt-get install --yes libc6 libgcc-s1 ca-certificates
      - run: rustup component add llvm-tools
      - name: Build, train, build again and package
        run: cargo xtask package
      - name: Install the Debian package
        run: dpkg --install target/package/*.deb && althing version | grep -F 'profile-guided build'
      - uses: actions/upload-artifact@v6
        with:
          name: package-${{ matrix.runner }}
          path: target/package
          if-no-files-found: error

  macos:
    needs: test
    runs-on: macos-15
    timeout-minutes: 300
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal --component llvm-tools --no-self-update && rustup default 1.100
      - name: Build, train, build again and package
        run: cargo xtask package
      - name: Unpack the tarball
        run: |
          tar -xf target/package/*.tar.gz -C "$RUNNER_TEMP" --strip-components=1
          "$RUNNER_TEMP/bin/althing" version | grep -F 'profile-guided build'
      - uses: actions/upload-artifact@v6
        with:
          name: package-macos
          path: target/package
          if-no-files-found: error

  # Only this job may write, and it compiles no dependency.
  publish:
    needs: [linux, macos]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          pattern: package-*
      - name: Join the platforms' files and checksums
        run: |
          mv package-*/althing* .
          cat package-*/SHA256SUMS > SHA256SUMS
          sha256sum --check --strict SHA256SUMS
      - name: Push one image for both architectures
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          version=${GITHUB_REF_NAME#v}
          image=ghcr.io/${GITHUB_REPOSITORY,,}:$version
          for arch in x86_64 aarch64; do
            docker load --input "althing-$version-$arch-linux.oci.tar"
            docker tag "althing:$version" "$image-$arch"
          done
          docker run --rm "$image-x86_64" version
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          docker push "$image-x86_64"
          docker push "$image-aarch64"
          docker buildx imagetools create --tag "$image" "$image-x86_64" "$image-aarch64"
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          changelog=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag \
            --title "Althing ${GITHUB_REF_NAME#v}" --notes "See the [changelog]($changelog)." althing* SHA256SUMS
