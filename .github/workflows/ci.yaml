name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  checks:
    name: Kubernetes ${{ matrix.kubernetes }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        kubernetes: [1.30.3, 1.37.3]
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09  # v5.1.0
        with:
          fetch-depth: 0  # The upgrade tests build earlier releases.
          persist-credentials: false
      - uses: actions/setup-python@ece7cb06caefa5fff74198d8649806c4678c61a1  # v6.3.0
        with:
          python-version: |
            3.15
            3.14
      - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16  # v6.5.0
        with: {go-version: stable, cache: false}
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476  # v3.0.0
      - name: Allow the user namespaces that isolate proxy tests
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: sudo apt-get update  # The tests unpack Prometheus from its package.
      - run: .ci/run
        env:
          REPLICATOR_E2E_KUBE: ${{ matrix.kubernetes }}

  kernel:
    name: Kernel tests as root
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09  # v5.1.0
        with:
          persist-credentials: false
      - uses: actions/setup-python@ece7cb06caefa5fff74198d8649806c4678c61a1  # v6.3.0
        with: {python-version-file: .python-version}
      - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16  # v6.5.0
        with: {go-version: stable, cache: false}
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476  # v3.0.0
      - run: sudo apt-get update && sudo apt-get install --yes conntrack bindfs ipset iptables nftables
      - run: sudo modprobe --all br_netfilter nf_conntrack
      - run: make .venv/.made
      - name: Run the tests that skip themselves without root
        run: |
          sudo env "PATH=$PATH" .venv/bin/python -m pytest --part=kernel -rs --junitxml kernel.xml tests/e2e
      - name: Fail if a test was skipped
        run: grep --quiet '<testsuite [^>]* skipped="0"' kernel.xml
