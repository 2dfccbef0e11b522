# Looks up the libraries of the server and of the Rust client in RustSec's database. An advisory can appear while no code changes.
name: Advisories

on:
  schedule:
    - cron: "43 5 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal --no-self-update && rustup default 1.100
      # It installs cargo-deny, and also fails if the database cannot be fetched.
      - run: cargo xtask check advisories
