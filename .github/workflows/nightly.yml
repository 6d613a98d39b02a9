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
    runs-on: ubuntu-latest
    container:
      image: golang:1.26-bookworm
      # The tests create namespaces, leave orphans for init to reap, and keep server data in /dev/shm.
      options: --privileged --init --shm-size=8g
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
      - run: make ${{ matrix.target }}
      - name: Save the fault campaign's results and the logs of failed runs
        if: always() && matrix.target == 'chaos'
        uses: actions/upload-artifact@v5
        with:
          name: fault-campaign
          include-hidden-files: true
          path: |
            integration/chaos/results.csv
            .tools/chaos-logs
