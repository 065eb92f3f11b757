name: Set up
description: Installs Rust and micromamba, and restores the cache. warren.sh installs everything else.
inputs:
  cache:
    description: The name of the cache. Jobs with different build profiles need different names. Without a name, nothing is cached.
    default: ""
runs:
  using: composite
  steps:
    - name: Install the Rust version of Cargo.toml
      shell: bash
      run: |
        version=$(awk -F'"' '/^rust-version/ { print $2; exit }' Cargo.toml)
        rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
        rustup default "$version"
    - uses: mamba-org/setup-micromamba@v2
    - uses: actions/cache@v4
      if: inputs.cache != ''
      with:
        path: |
          ~/.cache/warren
          ~/.cargo/registry
        key: ${{ inputs.cache }}-${{ hashFiles('Cargo.toml', 'Cargo.lock', 'tests/tooling/setup/*.txt', 'tests/requirements.txt') }}
        restore-keys: ${{ inputs.cache }}-
