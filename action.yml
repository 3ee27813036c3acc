name: Splitbrain
description: Search a distributed system for bugs, or run saved findings as regression tests.

inputs:
  command:
    description: >-
      A `soak`, `run` or `test` with its arguments, such as `run tests/findings --trust`. Quotes
      group words, and nothing is expanded. If it is empty, the action only sets Splitbrain up.
    default: ""
  working-directory:
    description: The directory in which the command runs.
    default: .
  package:
    description: >-
      Path or URL of an archive or a wheel. The default is the release of the action's tag, or else
      a build of the action's source.
    default: ""
  sha256:
    description: The checksum of the package. The default is the content of PACKAGE.sha256.
    default: ""
  set-permissions:
    description: Whether the action may use sudo to allow user namespaces and ptrace.
    default: "true"
  artifact:
    description: >-
      Name of the artifact with the pages and findings. It gets a suffix if the workflow has used it
      before, as in a matrix. If it is empty, none is kept.
    default: splitbrain
  upload-cores:
    description: Whether the artifact has the cores of crashes. They hold the programs' secrets.
    default: "false"

outputs:
  exit-code:
    description: The exit code of the command.
    value: ${{ steps.run.outputs.exit-code }}
  results:
    description: The directory with the pages, the findings and junit.xml.
    value: ${{ steps.run.outputs.results }}

# Inputs reach the script as variables, so that the shell never reads them as code.
runs:
  using: composite
  steps:
    - name: Install Splitbrain
      shell: bash
      run: bash "$GITHUB_ACTION_PATH/.github/action.sh" install
      env:
        INPUT_PACKAGE: ${{ inputs.package }}
        INPUT_SHA256: ${{ inputs.sha256 }}
        ACTION_REPOSITORY: ${{ github.action_repository }}
        ACTION_REF: ${{ github.action_ref }}
    - name: Set the permissions
      if: inputs.set-permissions == 'true'
      shell: bash
      run: bash "$GITHUB_ACTION_PATH/.github/action.sh" permit
    - name: Run Splitbrain
      id: run
      shell: bash
      working-directory: ${{ inputs.working-directory }}
      run: bash "$GITHUB_ACTION_PATH/.github/action.sh" run
      env:
        INPUT_COMMAND: ${{ inputs.command }}
        INPUT_ARTIFACT: ${{ inputs.artifact }}
    - name: Keep the pages
      id: keep
      continue-on-error: true
      if: always() && inputs.artifact != '' && steps.run.outputs.results != ''
      uses: actions/upload-artifact@v7
      with:
        name: ${{ inputs.artifact }}
        # A core holds the environment of its process, and with it any secrets of the job.
        path: |
          ${{ steps.run.outputs.results }}
          ${{ inputs.upload-cores != 'true' && format('!{0}/**/cores/**', steps.run.outputs.results) || '' }}
        include-hidden-files: true
    # A run of a workflow may use the name of an artifact only once.
    - name: Keep the pages under another name
      if: always() && steps.keep.outcome == 'failure'
      uses: actions/upload-artifact@v7
      with:
        name: ${{ inputs.artifact }}-${{ steps.run.outputs.suffix }}
        path: |
          ${{ steps.run.outputs.results }}
          ${{ inputs.upload-cores != 'true' && format('!{0}/**/cores/**', steps.run.outputs.results) || '' }}
        include-hidden-files: true
