# Uploads the files of a published GitHub release to the registries. See docs/development/releasing.md.
#
# The repository variable PUBLISH_TO lists the registries that have been set up, and the others are skipped. The
# trusted publishers at PyPI and npm name this file and the environments below, so do not rename them.
name: Publish

on:
  release:
    types: [published]
  workflow_dispatch:
    inputs:
      registry:
        description: The one registry to upload to. Run the workflow from the release's tag.
        type: choice
        options: [pypi, npm, maven, php, image]
        required: true

permissions:
  contents: read
  attestations: read

env:
  GH_TOKEN: ${{ github.token }}

jobs:
  check:
    timeout-minutes: 15
    runs-on: ubuntu-24.04
    outputs:
      registries: ${{ inputs.registry || vars.PUBLISH_TO }}
    steps:
      # A run by hand could start from a branch, or from a tag whose release is still a draft.
      - name: Require the tag of a published release
        run: test "$(gh release view "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --json isDraft -q .isDraft)" = false
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # for the tags
      # If a draft is published before the tags are pushed, GitHub creates only the root module's tag.
      - name: Require the tag of every Go module
        run: |
          scripts/release verify
          for tag in $(scripts/release tags); do git show-ref --verify "refs/tags/$tag"; done
      # The image's job downloads nothing, so it relies on this step.
      - name: Require that this commit passed the workflow Release
        run: scripts/release download

  # PyPI lets one environment create only one project, so the two projects need a job each.
  pypi-cli:
    needs: check
    if: contains(needs.check.outputs.registries, 'pypi')
    environment: pypi-holdfast-cli
    permissions:
      contents: read
      attestations: read
      id-token: write
    timeout-minutes: 20
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: scripts/release download
      - run: mkdir upload && mv dist/holdfast_cli-*.whl upload
      - uses: pypa/gh-action-pypi-publish@dc37677b2e1c63e2034f94d8a5b11f265b73ba33 # v1.14.2
        with:
          packages-dir: upload
          skip-existing: true
          attestations: true

  pypi-client:
    needs: pypi-cli
    environment: pypi-holdfast-client
    permissions:
      contents: read
      attestations: read
      id-token: write
    timeout-minutes: 20
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: scripts/release download
      - run: mkdir upload && mv dist/holdfast_client-* upload
      - uses: pypa/gh-action-pypi-publish@dc37677b2e1c63e2034f94d8a5b11f265b73ba33 # v1.14.2
        with:
          packages-dir: upload
          skip-existing: true
          attestations: true

  npm:
    needs: check
    if: contains(needs.check.outputs.registries, 'npm')
    environment: npm
    permissions:
      contents: read
      attestations: read
      id-token: write
    timeout-minutes: 150 # the script waits up to two hours for npm's scan
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
          registry-url: https://registry.npmjs.org
          package-manager-cache: false
      - run: scripts/release download
      - run: scripts/publish npm dist https://registry.npmjs.org
        env:
          NPM_CONFIG_PROVENANCE: "true"
          NODE_AUTH_TOKEN: ${{ secrets.NPM_TOKEN }} # only for a package's first version

  maven:
    needs: check
    if: contains(needs.check.outputs.registries, 'maven')
    environment: maven
    timeout-minutes: 60
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/java
      - run: scripts/release download
      - run: scripts/publish maven dist https://central.sonatype.com
        env:
          MAVEN_CENTRAL_USERNAME: ${{ secrets.MAVEN_CENTRAL_USERNAME }}
          MAVEN_CENTRAL_PASSWORD: ${{ secrets.MAVEN_CENTRAL_PASSWORD }}
          MAVEN_GPG_KEY: ${{ secrets.MAVEN_GPG_KEY }}
          MAVEN_GPG_PASSPHRASE: ${{ secrets.MAVEN_GPG_PASSPHRASE }}

  php:
    needs: check
    if: contains(needs.check.outputs.registries, 'php')
    environment: php
    timeout-minutes: 20
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: scripts/release download
      - name: Set up SSH for the mirror
        run: |
          mkdir -p ~/.ssh
          (umask 077 && printenv PHP_MIRROR_KEY >~/.ssh/id_ed25519)
          gh api meta --jq '"github.com " + .ssh_keys[]' >>~/.ssh/known_hosts
        env:
          PHP_MIRROR_KEY: ${{ secrets.PHP_MIRROR_KEY }}
      - run: scripts/publish php dist git@github.com:holdfast-go/holdfast-php.git

  image:
    needs: check
    if: contains(needs.check.outputs.registries, 'image')
    permissions:
      contents: read
      packages: write
      id-token: write
      attestations: write
      artifact-metadata: write
    timeout-minutes: 60
    runs-on: ubuntu-24.04
    env:
      IMAGE: ghcr.io/holdfast-go/holdfast
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: docker/setup-buildx-action@37fe631027851001ddb9b187196cc803df7f5f0e # v4.3.0
      - uses: docker/login-action@4907a6ddec9925e35a0a9e82d7399ccc52663121 # v4.1.0
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - id: metadata
        uses: docker/metadata-action@dc802804100637a589fabce1cb79ff13a1411302 # v6.2.0
        with:
          images: ${{ env.IMAGE }}
          tags: type=semver,pattern={{version}} # and "latest", unless this is a prerelease
      - id: push
        uses: docker/build-push-action@53b7df96c91f9c12dcc8a07bcb9ccacbed38856a # v7.3.0
        with:
          context: .
          file: deploy/Dockerfile
          platforms: linux/amd64,linux/arm64
          build-args: VERSION=${{ github.ref_name }}
          tags: ${{ steps.metadata.outputs.tags }}
          labels: ${{ steps.metadata.outputs.labels }}
          push: true
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ env.IMAGE }}
          subject-digest: ${{ steps.push.outputs.digest }}
          push-to-registry: true
