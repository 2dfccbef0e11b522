# Publishes the files of `cargo xtask package` for a tag such as v1.2.3: all of them in a GitHub release, and the image in GitHub's registry.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions: {}

jobs:
  build:
    runs-on: ubuntu-24.04
    # The packages need this system's glibc or a newer one, and the image takes its libraries from here.
    container: docker.io/library/rust:1.95-bookworm
    timeout-minutes: 300
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag names this version
        run: |
          version=$(cargo pkgid --package althing | sed 's/.*[#@]//')
          test "$GITHUB_REF_NAME" = "v$version"
          grep -Fx "appVersion: $version" ops/helm/althing/Chart.yaml
      - name: Update the libraries and certificates that go into the image
        run: apt-get update && apt-get install --yes libc6 libgcc-s1 ca-certificates
      - run: rustup component add llvm-tools
      - name: Build, train, build again and package
        run: cargo xtask package
      - name: Install the Debian package
        run: dpkg --install target/package/*.deb && althing version | grep -F 'profile-guided build'
      - uses: actions/upload-artifact@v6
        with:
          name: package
          path: target/package
          if-no-files-found: error

  # Only this job may write, and it compiles no dependency.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: package
      - run: sha256sum --check --strict SHA256SUMS
      - name: Push the image
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          version=${GITHUB_REF_NAME#v}
          image=ghcr.io/${GITHUB_REPOSITORY,,}:$version
          docker load --input "althing-$version-x86_64-linux.oci.tar"
          docker run --rm "althing:$version" version
          docker tag "althing:$version" "$image"
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          docker push "$image"
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          changelog=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag \
            --title "Althing ${GITHUB_REF_NAME#v}" --notes "See the [changelog]($changelog)." althing* SHA256SUMS
