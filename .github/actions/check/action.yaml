name: Check
description: Runs a command as root with the test tools and cached dependencies. Cluster tests use kind.

inputs:
  name:
    description: Names the logs of a failure. The job named "gate" writes the caches, and the others only read them.
    required: true
  command:
    description: The command to run.
    required: true

runs:
  using: composite
  steps:
    - uses: actions/setup-go@v5
      with:
        go-version: stable
        cache: false
    - uses: actions/setup-java@v4
      with:
        distribution: temurin
        java-version: 17
    - uses: mamba-org/setup-micromamba@v2
    - uses: Swatinem/rust-cache@v2
      with:
        shared-key: checks
        cache-directories: ~/.cache/understudy
        save-if: ${{ inputs.name == 'gate' && github.ref == 'refs/heads/main' }}
    - name: Install kind
      shell: bash
      run: |
        go install sigs.k8s.io/kind@v0.30.0
        echo "$(go env GOPATH)/bin" >> "$GITHUB_PATH"
    # Root is needed to mount small disks and to enter the network namespaces of nodes.
    - name: Run
      shell: bash
      env:
        COMMAND: ${{ inputs.command }}
        CARGO_INCREMENTAL: "0"
        UNDERSTUDY_CLUSTER: kind
      run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" bash -c "$COMMAND"
    - name: Make the files of root readable for the cache and the logs
      if: always()
      shell: bash
      run: mkdir -p ~/.cache && sudo chown -R "$USER" . ~/.cargo ~/.cache
    - name: Check that no committed file has changed
      shell: bash
      run: git diff --exit-code
    - if: failure()
      uses: actions/upload-artifact@v4
      with:
        name: logs-${{ inputs.name }}
        path: target/e2e*
