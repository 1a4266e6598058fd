# Short names for frequent commands. Without `just`, type what a recipe runs.

set shell := ["bash", "-euo", "pipefail", "-c"]
set positional-arguments

# List the recipes.
_list:
    @just --list --unsorted --justfile {{ justfile() }}

# Check every interleaving of the models: `just verify votes`, `just verify bugs K2`.
verify *ARGS:
    cargo verify "$@"

# Run the tests of the small Raft under loom: `just verify-small two_nodes`.
verify-small *ARGS:
    cargo verify-small "$@"

# Run all tests. Slow sweeps run a sample, unless BIGLOCK_FULL_TESTS=1 is set.
test *ARGS:
    cargo test --workspace "$@"

# Start five processes and kill their leader again and again: `just demo --rounds 20`.
demo *ARGS:
    cargo demo "$@"

# Run real nodes while networks, disks and machines fail: `just faults --minutes 30`. Needs Linux.
faults *ARGS:
    cargo build -p biglock-udp --bin biglock
    cargo run -p biglock-faults -- "$@"

# Replace the nodes of an earlier COMMIT one by one, while clients write. Needs Linux.
upgrade COMMIT="fea88e8" *ARGS:
    verify/faults/upgrade {{ quote(COMMIT) }} "${@:2}"

# Measure elections and commits: `just bench "3 nodes/UDP"`.
bench *ARGS:
    cargo bench -- "$@"

# Run the lab suite with new seeds on all cores, for MINUTES or until one fails.
soak MINUTES="60" *ARGS:
    cargo run --release --config "profile.release.panic='unwind'" -p biglock-verify --example soak -- --minutes {{ quote(MINUTES) }} "${@:2}"

# Run the tests with FILTER in their names N times each, until one fails. Needs a Unix.
many N FILTER *ARGS:
    cargo many "$@"

# Check the TLA+ specification with TLC: `just tlc Restart`. Needs Java and tla2tools.jar.
tlc *CONFIGS:
    verify/spec/check "$@"

# Run the tests under ThreadSanitizer: `just tsan node`. Needs `rustup component add rust-src`.
tsan *TESTS:
    verify/tools/tsan/check "$@"

# Check the HTML report in a browser and in print: `just look DIR`. Needs Chromium and pdftotext.
look *DIR:
    verify/tools/browser/check "$@"

# All changes take hours. FILE limits them to one file, `--sample 100 --seed 1` to a random sample.
# Fail if the tests miss a change of the core. Needs cargo-mutants and cargo-nextest.
mutants *ARGS:
    verify/tools/mutants/check "$@"

# Check formatting and lints, in the normal and in the checked build.
lint:
    .ci/run lint

# Run what must pass before a change is merged, or before a release: `just ci release`.
ci *ARGS:
    .ci/run "$@"

# Check that programs written against the earlier releases still compile.
interface:
    .ci/interface

# Build and run the examples and the small Raft outside the checkout, from the packages and from git.
installable:
    .ci/installable

# Compile for other systems, and run in emulators: `just systems windows`.
systems *ARGS:
    .ci/run systems "$@"

# Retired recipes. Each runs its replacement after a note, so that old scripts work.

_retired NAME REPLACEMENT:
    @echo "note: \`just $1\` is retired. Running \`$2\`." >&2

[private]
bugs *ARGS: (_retired "bugs" "cargo verify bugs")
    @cargo verify bugs "$@"

[private]
cases *ARGS: (_retired "cases" "cargo cases")
    @cargo cases "$@"

[private]
check: (_retired "check" "cargo check --workspace --all-targets --all-features")
    @cargo check --workspace --all-targets --all-features

[private]
doc: (_retired "doc" "cargo doc --workspace --no-deps --features biglock/redb --open")
    @cargo doc --workspace --no-deps --features biglock/redb --open

[private]
peers *ARGS: (_retired "peers" "cd benches/peers && cargo bench --")
    @cd benches/peers && cargo bench -- "$@"

[private]
service *ARGS: (_retired "service" "cd verify/examples/service && cargo interleave")
    @cd verify/examples/service && cargo interleave "$@"

# These two aliases of cargo print the note themselves.

[private]
schedules *ARGS:
    @cargo schedules "$@"

[private]
schedules-cases *ARGS:
    @cargo schedules-cases "$@"
