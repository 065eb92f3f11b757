name: test

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  default:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
        with:
          cache: default
      - name: Allow the user namespaces in which tests mount small disks
        run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: ./warren.sh test

  all:
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The previous release is built from the history.
      - uses: ./.github/actions/setup
        with:
          cache: all
      - name: Run all tests as root, which the deployment tools need
        run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" ./warren.sh test --all
      - name: Make the cache readable
        if: always()
        run: sudo chown -R "$USER" ~/.cache/warren ~/.cargo
