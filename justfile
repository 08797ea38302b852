# `just` alone lists the recipes.
default:
    @just --list

# Runs all CI checks, or some: `just check quick`, `just check --list`. Changes no file.
check *sections:
    .ci/run {{ sections }}

# Applies clippy's fixes and formats the code.
fix:
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    cargo fmt --all

# Runs the tests without the drills (`just check drills`), or some: `just test -p gristmill-core-unit`.
test *arguments='--workspace':
    cargo test {{ arguments }}

# The long run, or parts of it: `just explore 10 simulator`, `just explore --list`.
explore *arguments:
    .ci/explore {{ arguments }}

# Runs rolling upgrades and rollbacks from each released version, for the given number of seconds each.
upgrade seconds='3600':
    .ci/update {{ seconds }}
    WITNESS=stop-first .ci/update --from 0.1.5 {{ seconds }}
    .ci/update --from 0.1.4 {{ seconds }}
    .ci/update --from 0.1.3 {{ seconds }}
    .ci/update --from 0.1.2 {{ seconds }}
    .ci/update --from 0.1.1 {{ seconds }}
    .ci/update --from 0.1.0 {{ seconds }}

# Compares the public API with the last release.
semver:
    .ci/semver

# Type-checks all targets for Windows.
windows:
    .ci/windows

# Checks that core and messages compile without std.
no-std:
    .ci/no-std

# Runs the benchmarks. Close other programs first.
bench *arguments='--workspace':
    cargo bench {{ arguments }}

# Opens the API documentation in a browser.
doc:
    cargo doc --workspace --no-deps --open

# Runs an example: `just example two_node`.
example name *arguments:
    cargo run {{ if path_exists("examples" / name / "Cargo.toml") == "true" { "" } else { "-p gristmill-examples" } }} \
        --example {{ name }} -- {{ arguments }}
