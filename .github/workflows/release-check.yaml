name: Release check

on:
  schedule:
    - cron: "17 2 * * 1"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        part: [slow, slow-e2e, kernel, install]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0  # The upgrade tests build earlier releases.
          persist-credentials: false
      - uses: actions/setup-python@v6
        with: {python-version: "3.13"}
      - uses: actions/setup-go@v6
        with: {go-version: stable, cache: false}
      - uses: mamba-org/setup-micromamba@v3
      - name: Install what the test clusters need
        run: |
          sudo apt-get update
          sudo apt-get install --yes buildah conntrack debian-archive-keyring debootstrap \
            ipset iptables nftables nginx-light vde-switch vde-wirefilter
          python -m pip install pipx uv
          sudo modprobe --all br_netfilter nf_conntrack
      - run: make .venv/.made
      - run: sudo env "PATH=$PATH" make release-check ARGS=--part=${{ matrix.part }}
