name: Test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: test-${{ github.workflow }}-${{ github.ref }} # so that a push cannot cancel the pending tests of a release
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, macos-26, windows-2025]
    timeout-minutes: 30
    runs-on: ${{ matrix.os }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27"
          check-latest: true
          cache-dependency-path: "**/go.sum"
      - run: go test -shuffle=on -p=1 -timeout=20m work
      - uses: actions/setup-python@a309ff8b426b58ec0e2a45f0f869d46889d02405 # v6.2.0
        if: runner.os != 'Linux'
        with:
          python-version: "3.15"
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        if: runner.os != 'Linux'
        with:
          node-version: 26
      - uses: ./.github/actions/java
        if: runner.os != 'Linux'
      - name: Run the clients for Python, Node.js and Java
        if: runner.os != 'Linux' # test-all does that on Linux
        run: go test -count=1 -tags integration ./integration/smoke

  modules:
    timeout-minutes: 5
    runs-on: ubuntu-24.04
    outputs:
      list: ${{ steps.list.outputs.list }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - id: list
        run: echo "list=$(scripts/modules list | jq -Rcn '[inputs]')" >>"$GITHUB_OUTPUT"

  # At most two packages are tested at a time, so each module gets a machine of its own.
  test-all:
    needs: modules
    strategy:
      fail-fast: false
      matrix:
        module: ${{ fromJSON(needs.modules.outputs.list) }}
    timeout-minutes: 60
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
      - run: make test-all MODULES=${{ matrix.module }}

  vet:
    timeout-minutes: 30
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27"
          check-latest: true
          cache-dependency-path: "**/go.sum"
      - run: make vet

  image:
    timeout-minutes: 45
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: docker/setup-buildx-action@37fe631027851001ddb9b187196cc803df7f5f0e # v4.3.0
      - run: docker buildx build -f deploy/Dockerfile --platform linux/amd64,linux/arm64 .
      - run: docker buildx build -f deploy/Dockerfile --load -t holdfast .
      - run: docker run --rm holdfast --version
      - run: docker run --rm --entrypoint holdfast holdfast --version

  install:
    timeout-minutes: 45
    runs-on: ubuntu-24.04
    container:
      image: golang:1.27-bookworm
      options: --init
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - run: make test-packages test-install
