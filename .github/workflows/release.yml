# Runs everything that can refuse a release, and attaches the packages to a draft. Start it by hand before you tag: a Go
# module's tag cannot be taken back. See docs/development/releasing.md.
#
# scripts/release accepts only the attestations of this file, so do not rename it.
name: Release

on:
  workflow_dispatch:

permissions:
  contents: read

concurrency: release

jobs:
  verify:
    timeout-minutes: 5
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # for the tags
      - run: scripts/release verify

  test:
    needs: verify
    uses: ./.github/workflows/test.yml

  vulncheck:
    needs: verify
    uses: ./.github/workflows/vulncheck.yml

  # This job runs third-party build tools, so it can neither sign anything nor write to the repository.
  build:
    needs: verify
    timeout-minutes: 90
    runs-on: ubuntu-24.04
    container:
      image: golang:1.27-bookworm
      options: --init
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - name: Build for every platform, and rehearse the release with those files
        run: make test-install TARGETS= VERSION_SUFFIX=
      - name: Separate the release's files from GoReleaser's intermediate ones
        working-directory: dist
        run: |
          mkdir release
          awk '{ print $2 }' checksums.txt | xargs mv -t release checksums.txt
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: release
          path: dist/release
          if-no-files-found: error

  # "scripts/release create-tags" takes the attestation as proof that every other job has passed.
  draft:
    needs: [test, vulncheck, build]
    permissions:
      contents: write
      id-token: write
      attestations: write
    timeout-minutes: 30
    runs-on: ubuntu-24.04
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: release
          path: dist
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-path: dist/*
      - run: scripts/release draft
      - name: Check the draft as the workflow Publish will
        run: scripts/release download
