# Runs the tests for each change. For a tag, it also makes the files of the release, but does not publish them.
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - run: cargo fmt --check
      - run: cargo test --locked --workspace --no-fail-fast
      - run: cargo clippy --workspace --all-targets -- --deny warnings

  sql-server:
    # Microsoft has no image for Arm.
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    services:
      mssql:
        image: mcr.microsoft.com/mssql/server:2022-latest
        env:
          ACCEPT_EULA: "Y"
          MSSQL_SA_PASSWORD: Relais-test-1
        ports: ["127.0.0.1:1433:1433"]
        options: >-
          --health-cmd "/opt/mssql-tools18/bin/sqlcmd -C -U sa -P Relais-test-1 -Q 'SELECT 1'"
          --health-interval 5s --health-retries 30
    env:
      RELAIS_TEST_MSSQL: '{"host": "127.0.0.1", "port": 1433, "user": "sa", "password": "Relais-test-1"}'
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: Install the other servers
        run: |
          sudo env "PATH=$PATH" worker/copy/tests/install-servers /opt/servers
          echo /opt/servers/bin >>"$GITHUB_PATH"
      - run: "cargo test --locked --workspace --no-run"
      - name: Test a default database with a read-only login
        run: "cargo test --locked --workspace --test engine -- --ignored mssql::default_database"
      - name: Test a database with snapshots as its owner
        run: "cargo test --locked --workspace --test engine -- --ignored --skip mssql::default_database mssql:: tables:: sql:: cursors::lake"

  release-files:
    if: github.ref_type == 'tag'
    needs: test
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag names the version
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Install the tools
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
          sudo apt-get update
          sudo apt-get install --yes dpkg-dev python3-pytest python3-venv rpm
          cargo install --locked cargo-deb
      - run: deploy/release
      - name: Try the files
        run: python3 -m pytest tests/deploy/test_release.py
        env:
          RELAIS_RELEASE_FILES: target/release-files
      - uses: actions/upload-artifact@v5
        with:
          name: relais-${{ runner.arch }}
          path: target/release-files
          if-no-files-found: error
