name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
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
          sudo apt-get install -q -y --no-install-recommends nginx haproxy \
            $(cat {clients,examples/java,test/manual}/debian-packages.txt)
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run
