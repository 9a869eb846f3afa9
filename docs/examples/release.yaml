workflow: release
description: Builds a version, and ships it once a person agrees.

params:
  version: {type: string, description: The tag to build}
  target: {type: string, choices: [staging, production], default: staging}

defaults:
  shell: bash
  env: {VERSION: "${{ params.version }}", TARGET: "${{ params.target }}"}

steps:
  build:
    run: echo "built $VERSION"

  check:
    needs: [build]
    if: ${{ params.target == 'production' }}
    approval: {text: "Ship ${{ params.version }} to production?", timeout: 1d}

  ship:
    needs: {check: not_failed}
    run: echo "shipped $VERSION to $TARGET"

  clean_up:
    needs: {ship: finished}
    without_approval: true
    run: echo "cleaned up"
