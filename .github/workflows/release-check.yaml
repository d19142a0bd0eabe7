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
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09  # v5.1.0
        with:
          fetch-depth: 0  # The upgrade tests build earlier releases.
          persist-credentials: false
      - uses: actions/setup-python@ece7cb06caefa5fff74198d8649806c4678c61a1  # v6.3.0
        with: {python-version-file: .python-version}
      - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16  # v6.5.0
        with: {go-version: stable, cache: false}
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476  # v3.0.0
      - name: Install what the test clusters need
        run: |
          sudo apt-get update
          sudo apt-get install --yes buildah conntrack debian-archive-keyring debootstrap \
            bindfs fish ipset iptables nftables nginx-light vde-switch vde-wirefilter zsh
          python -m pip install pipx uv
          sudo modprobe --all br_netfilter nf_conntrack
      - run: make .venv/.made
      - run: sudo env "PATH=$PATH" make release-check ARGS="--again --part=${{ matrix.part }}"
