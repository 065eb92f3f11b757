name: release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: deploy/release/release.py check

  test:
    needs: check
    uses: ./.github/workflows/test.yml

  # Only a native build is profile-guided, runs on glibc 2.28, and is tested by ./warren.sh package.
  build:
    needs: check
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 300
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # Without a cache, so that a release contains nothing that another run has built.
      - uses: ./.github/actions/setup
      - name: Build and test the artifacts as root, which the tests of the RPM need
        run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" ./warren.sh package "$ARCHITECTURE"
      - name: Send a message through a broker in the image
        run: |
          docker load --input dist/warren-*-image.tar.gz
          docker run --rm --pull never warren dev -- \
            sh -c 'warren queues declare hello && warren publish hello --body hello && warren consume hello --count 1'
      - uses: actions/upload-artifact@v4
        with:
          name: build-${{ matrix.architecture }}
          path: dist
          compression-level: 0
          if-no-files-found: error

  # The only job that can write. It compiles nothing, and runs none of the artifacts.
  publish:
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: build-*
          path: builds
      - run: deploy/release/release.py assemble builds dist
      - run: deploy/release/release.py publish dist
        env:
          GH_TOKEN: ${{ github.token }}
