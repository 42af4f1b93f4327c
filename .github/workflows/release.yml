# A tag vVERSION makes a draft release with all downloads. A run by hand only keeps them as the artifact `downloads`.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: .ci/prepare
      - run: scripts/checks/advisories

  linux:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The binaries need the glibc that they are built with, and Debian 12's is older than the runner's.
    container: rust:1-bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: .ci/prepare dpkg-dev python3 redis-tools
      - run: scripts/dist-pgo
      - run: scripts/dist
        env:
          RINGFORT_BIN: target/pgo
      - run: scripts/dist-check
      - uses: actions/upload-artifact@v6
        with:
          name: part-linux-${{ runner.arch }}
          path: |
            target/dist/*.tar.gz
            target/dist/*.deb

  image:
    needs: linux
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: part-linux-${{ runner.arch }}
          path: target/dist
      - run: scripts/dist-image
      - uses: actions/upload-artifact@v6
        with:
          name: part-image-${{ runner.arch }}
          path: target/dist/*-image-*.tar.gz

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: .ci/prepare
      - run: scripts/dist-macos
      - uses: actions/upload-artifact@v6
        with:
          name: part-macos
          path: target/dist/*.tar.gz

  release:
    needs: [advisories, linux, image, macos]
    # A failed macOS job holds back no other download.
    if: ${{ !cancelled() && needs.advisories.result == 'success' && needs.image.result == 'success' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          pattern: part-*
          merge-multiple: true
          path: target/dist
      - run: scripts/dist-release
      - uses: actions/upload-artifact@v6
        with:
          name: downloads
          path: target/dist
      - if: github.event_name == 'push'
        run: scripts/dist-release --draft "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
