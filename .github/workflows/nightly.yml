name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  extended:
    strategy:
      fail-fast: false
      matrix:
        target: [chaos, simulate, test-long, test-matrix, test-windows]
    timeout-minutes: 300
    runs-on: ubuntu-24.04
    container:
      image: golang:1.27-bookworm
      # The tests create namespaces, leave orphans for init to reap, and keep server data in /dev/shm.
      options: --privileged --init --shm-size=8g
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - run: make ${{ matrix.target }}
      - name: Save the fault campaign's results and the logs of failed runs
        if: always() && matrix.target == 'chaos'
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: fault-campaign
          include-hidden-files: true
          path: |
            integration/chaos/results.csv
            .tools/chaos-logs
