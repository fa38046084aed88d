name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        shell: bash
        run: ./scripts/test --rest --list | jq -Rnr '"parts=\([inputs])"' >>"$GITHUB_OUTPUT"

  test:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the compatibility tests build earlier releases
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27.5" # the release on which the simulation replays
      - name: Install test dependencies and allow user namespaces
        run: |
          sudo apt-get update -q
          sudo apt-get install -q -y --no-install-recommends haproxy prometheus python3-boto3 rpm
          if [ "$PART" = other ]; then
            xargs sudo apt-get install -q -y --no-install-recommends <examples/java/debian-packages.txt
            sudo apt-get install -q -y --no-install-recommends nginx caddy
          fi
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
        env:
          PART: ${{ matrix.part }}
      - run: ./scripts/test --rest "$PART"
        env:
          PART: ${{ matrix.part }}
          GOFLAGS: -count=1
      - name: Keep the inputs that failed
        if: failure() && startsWith(matrix.part, 'fuzz')
        uses: actions/upload-artifact@v6
        with:
          name: fuzz-inputs-${{ strategy.job-index }}
          path: "**/testdata/fuzz"

  vulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
      - run: ./scripts/vulncheck
