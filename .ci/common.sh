# shellcheck shell=bash
# Helpers for the scripts in this directory.

# Where `.ci/setup` installs the tools from conda-forge, which Debian lacks.
# shellcheck disable=SC2034 # used by the scripts that source this file
CONDA_TOOLS=$(realpath -m "${CARGO_TARGET_DIR:-target}/tools")

fail() {
    echo "error: $*" >&2
    exit 1
}

# skip NAME REASON: reports a check that cannot run on this machine. `.ci/run` lists these at the end.
skip() {
    echo "skipped: $1: $2"
    [ -z "${SKIPPED_LOG:-}" ] || echo "$1: $2" >>"$SKIPPED_LOG"
}

# has_run_tests LOG: whether a test has passed. `cargo test` also succeeds if all are ignored or filtered out.
has_run_tests() { grep -q '^test result: ok. [1-9]' "$1"; }

# ignored_tests REASON: prints the names of the tests with this reason in `#[ignore]`. Fails if there is none, because
# an empty filter selects all tests.
#
# The test harness cannot select tests by their reason, and --list omits it. With --bench it runs no test, and prints
# `test NAME ... ignored, REASON`.
ignored_tests() {
    local ignored
    ignored=$(cargo test --locked --quiet --workspace --tests -- --bench --format pretty | grep ' ignored, ') ||
        fail "the tests cannot be listed"
    if grep -vE ' ignored, (drill|long|needs .*|writes the stored data)$' <<<"$ignored" >&2; then
        fail "nothing runs these tests: checks/README.md lists the reasons for #[ignore]"
    fi
    grep " ignored, $1\$" <<<"$ignored" | cut -d ' ' -f 2 || fail "no test is ignored with the reason $1"
}

# Prints the paths of the libraries that the tests link. A full run saves them, because cargo's lock is taken later.
built_libraries() {
    if [ -s "${LIBRARIES_LOG:-}" ]; then
        cat "$LIBRARIES_LOG"
    else
        cargo test --locked --quiet --workspace --no-run --message-format json | grep -oE '/[^"]*\.(rlib|so)'
    fi
}

# await DESCRIPTION COMMAND…: polls the command until it succeeds. On a timeout it prints the logs in $folder.
await() {
    local deadline=$((SECONDS + ${AWAIT_SECONDS:-20}))
    until "${@:2}"; do
        [ "$SECONDS" -lt "$deadline" ] || { tail -n 8 "${folder:?}"/*.log >&2; fail "timed out waiting for $1"; }
        sleep 0.2
    done
}

# The Node.js of Debian is too old.
has_node() { command -v npm >/dev/null && node -e 'process.exit(+(parseInt(process.versions.node) < 26))' 2>/dev/null; }

# Selects the Node.js that `.ci/setup` installs, unless the machine has a suitable one. Fails if there is neither.
use_node() { has_node || { PATH=$CONDA_TOOLS-node/bin:$PATH && has_node; }; }
