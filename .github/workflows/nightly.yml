name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  new-seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        include:
          - { cache: simulation, command: simulation -- --seconds 3600 }
          - { cache: simulation, command: simulation -- --seconds 1800 --careless }
          - { cache: simulation, command: simulation -- --seconds 900 --maintenance }
          - { cache: simulation, command: simulation -- --seconds 900 --partitions }
          - { cache: simulation, command: simulation -- --seconds 1800 --restless }
          - { cache: fuzz, command: fuzz -- --seconds 1800 }
    name: ${{ matrix.command }}
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
        with:
          cache: ${{ matrix.cache }}
      # Each run has its own million seeds. A failure prints the command that reproduces it.
      - run: ./warren.sh qualify ${{ matrix.command }} --seed "$((GITHUB_RUN_NUMBER * 1000000))"
