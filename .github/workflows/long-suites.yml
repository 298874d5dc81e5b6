name: Long suites

# The soak tests, the crash tests and the additional seeds take too long for every change.
on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long-suites:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container:
      image: swift:6.3-bookworm
      # The chaos tests create network namespaces, and an init process must reap the nodes that they kill.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - name: Install make
        run: apt-get update && apt-get install -y --no-install-recommends make
      - name: Run the long suites with the release build
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          make certify-long
