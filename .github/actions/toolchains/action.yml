name: Set up the toolchains
description: Adds what scripts/install-test-deps needs to a Debian container that has Go

runs:
  using: composite
  steps:
    - uses: ./.github/actions/java
    - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
      with:
        node-version: 26
    - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      with:
        micromamba-version: 2.9.0-0
    # The builds of actions/setup-python are for Ubuntu.
    - name: Install Python
      shell: bash
      run: |
        micromamba create -q -y -p "$RUNNER_TEMP/python" -c conda-forge python=3.15 pip
        echo "$RUNNER_TEMP/python/bin" >>"$GITHUB_PATH"
