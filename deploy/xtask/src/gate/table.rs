//! The steps of the gate. Among the steps that can start, the first one in the table does.
//!
//! A step should take at most 20 minutes on two cores. A new long step also needs a job in the nightly workflow.

use super::step::Mode::{self, Ci, Long, Quick};
use super::step::{Condition, DPDK, Lane, PYTHON, ROOT, Step, X86, step};

#[rustfmt::skip]
pub(super) const STEPS: &[Step] = &[
    // Setup.
    step("basic-packages", "install_packages absent_for_tests; has_dpdk || skip 'the checks of the DPDK back end' 'DPDK is not installed'").modes(&[]),
    step("fetch", "cargo fetch --locked --target host-tuple").after("basic-packages").modes(&[]),
    step("packages", "install_packages absent_for_ci; install_cbor2").after("basic-packages").modes(&[]),
    step("setup", "cargo_tool cargo-nextest 0.9.132").after("fetch packages").modes(&[]),

    // The ordinary run. deploy/testing/short-tests.txt lists the tests of each step.
    step("compile", "compile_tests").after("fetch").lane(Lane::Build),
    step("unit-tests", "short_tests $(($(nproc) * 2))").after("compile"),
    step("sim-sample", "short_tests $(nproc)").after("compile"),
    step("feature-tests", "short_tests $(nproc)").after("compile"),
    step("failover-tests", "short_tests 1").after("compile"),

    // Checks of the source text.
    background("format", "cargo fmt --all -- --check").modes(ALL),
    background("tidy", "deploy/tidy.sh"),
    background("layers", r#""$TARGET/xtask/debug/xtask" layers"#).modes(ALL),
    background("python", "deploy/python.sh").only_with(&[PYTHON]).modes(ALL),
    background("bpf", "deploy/bpf.sh --check").programs("clang llvm-strip:llvm").modes(ALL),

    // Incremental builds, for use while editing.
    step("quick-tests", r#"CARGO_INCREMENTAL=1 build_tests quick --cargo-profile quick "${PURE[@]}" --tests; nextest quick -P quick"#)
        .after("setup").modes(&[Quick]),
    lint("quick-lint", "lint_edited").modes(&[Quick]),
    background("quick-tidy", "deploy/tidy.sh --edited").modes(&[Quick]),

    // Tests with processes. Most of them wait for their clusters more than they compute.
    ci("build", r#"build_tests debug "${OTHERS[@]}""#).after("setup compile").lane(Lane::Build),
    tested("tests", "skip 'the tests that .config/nextest.toml leaves out of the profile ordinary' 'runs with --long'; nextest debug -P ordinary -j $(($(nproc) * 3)) -E \"not $CPU_BOUND - $(short_filter)\""),
    tested("gate", "deploy/tests/gate.sh").only_with(&[DPDK, PYTHON]),
    tested("stored-data", "nextest debug --run-ignored only -E 'test(operations::services::samples_are_opened)'")
        .programs("redis-server xz:xz-utils"),
    tested("p4-bmv2", r#"nextest debug --run-ignored only -j 1 -E 'binary(bmv2) | test(bmv2)'; deploy/p4-record.sh print bmv2 >"$TARGET/gate/$0.txt""#)
        .only_with(&[BMV2, ROOT]),
    tested("p4-tofino", r#"nextest debug --run-ignored only -E 'test(the_programs_fit_tofino)'; deploy/p4-record.sh print tofino >"$TARGET/gate/$0.txt""#)
        .only_with(&[TOFINO]),
    tested("nic", r#"deploy/tests/nics.sh "$DEBUG" headline"#).only_with(GUEST),
    tested("drivers", "nextest debug --run-ignored only -E 'test(operations::drivers::) - test(in_guest)'")
        .only_with(&[ROOT, DPDK]).programs("curl nft:nftables ping:iputils-ping"),
    tested("benchmark", r#"HOVERCRAFT_PROGRAMS=$DEBUG deploy/benchmark.sh --quick --steps operations,end-to-end --output "$TARGET/gate/$0.tar.gz""#)
        .programs("valgrind"),

    // Lints.
    lint("lint", r#"clippy --workspace --features "$FEATURES" --all-targets"#),
    lint("lint-without-dpdk", "lint_without_dpdk").only_with(&[DPDK]),
    lint("lint-lean", r#"for with in "" hovercraft-node/{ctl,services}; do clippy -p hovercraft-node -p hovercraft-sdk --no-default-features --features "$with" --lib; done"#),
    lint("doc-tests", r#"cargo test --locked "${OTHERS[@]}" --doc"#),

    // Tests in virtual time, and other work that does not depend on the clock.
    background("build-proofs", r#"build_tests proof --cargo-profile proof "${PROOFS[@]}""#),
    proof("proof-tests", "keeping_memory nextest proof -P background"),
    proof("planted", "sim plant --seeds 3000 --known hovercraft/verify/sim/planted.json"),
    proof("sim", "sim run --seeds 64"),
    proof("sim-store", "sim run --service store --seeds 100 --all-states --slow-max 1"),
    proof("progress", "sim progress"),
    proof("overload", "sim load --short"),
    proof("model", "exits_with 1 model --states 2000000 --scope figure8 --plant R3"),
    proof("figures", "simulated_figures").after("build build-proofs"),
    background("protocol-tests", r#"nextest debug -P background -E "$CPU_BOUND - $(short_filter)""#).after("build"),
    background("short-script", "deploy/tests/short.sh").after("build").programs("jq"),
    background("virtual-share", r#"check_virtual_share "$TARGET/gate/tests.tsv""#).after("compile"),
    background("instructions", "instructions debug reference-debug.json").after("build").programs("valgrind"),
    background("quickstart-script", "deploy/tests/quickstart.sh"),
    background("release-script", "deploy/tests/release.sh").only_with(&[DPDK]),
    background("alternate-script", "deploy/tests/alternate.sh").programs("jq"),
    background("edited-script", "deploy/tests/edited.sh").programs("git"),
    background("dependencies", "cargo_tool cargo-deny 0.19.0; cargo deny --locked check bans licenses sources"),
    background("crates", "package_sdk --no-verify --exclude-lockfile"),
    background("workflows", "actionlint .github/workflows/*.yml").only_with(&[ACTIONLINT]),

    // The long steps. These run all cases of the tests, and in real time.
    long("full-node", "in_full nextest debug -E 'package(hovercraft-node)'").after("build").programs("chromium curl"),
    long("full-servers", "install_servers; in_full nextest debug -E 'package(server-tests)'").after("build"),
    long("full-fuzz", "FUZZ_SCALE=30 FUZZ_SEED=$SEED nextest debug -P background -E 'package(hovercraft-fuzz)'").after("build"),
    long("full-rest", "in_full nextest debug -E 'not package(/^(hovercraft-(node|lab|fuzz)|server-tests)$/)'").after("build"),
    long("redis-8", "redis_tests redis-server 8.8.0 'package(hovercraft-redis)'").after("build").only_with(&[X86, CONDA]),
    long("redis-valkey-9", "redis_tests valkey-server 9.1.0 'package(hovercraft-redis) - test(newer::redis_8::)'")
        .after("build").only_with(&[X86, CONDA]),
    long("typed-outside", "nextest debug --run-ignored only -E 'test(typed::outside::)'").after("build").programs("git"),
    long("typed-cost", "cargo run --locked --release -p hovercraft-sdk --example typed_cost").programs("valgrind"),
    long("typed-map", "cargo run --locked --release -p hovercraft-typed --example map_cost"),
    long("full-crates", "package_sdk"),
    long("full-etcd", "cargo clippy --locked -p hovercraft-lab --features etcd --all-targets -- -D warnings; \
        cargo test --locked -p hovercraft-lab --features etcd --lib etcd_client").programs("etcd:etcd-server"),
    long("cargo-test-build", "plain_cargo_test --workspace --no-run"),
    long("cargo-test", "workspace_tests '!(nodes|sim)'").after("cargo-test-build"),
    long("cargo-test-nodes", "workspace_tests nodes").after("cargo-test-build"),
    long("cargo-test-sim", "workspace_tests sim").after("cargo-test-build"),
    long("cargo-test-crates", "test_without_programs hovercraft-c hovercraft-proxy").after("cargo-test-build"),
    long("p4-record", "deploy/p4-record.sh check"),
    long("book", "from_conda mdbook 0.5.2; from_conda lychee 0.23.0; deploy/book.sh").only_with(&[CONDA]),
    long("html", r#"RUSTDOCFLAGS='-D warnings' document --workspace --features "$FEATURES""#),

    long("search-tests", "in_full keeping_memory nextest proof -P background").after("build-proofs"),
    long("search-sim", "sim run --from $SEED --minutes 15").after("build-proofs"),
    long("search-store", "sim run --service store --from $SEED --seeds 10000 --all-states --slow-max 1").after("build-proofs"),
    long("search-planted", "sim plant --seeds 3000; sim plant --bug HC7a-first --no-scenarios").after("build-proofs"),
    long("search-model", "model").after("build-proofs"),
    long("search-overload", "sim load").after("build-proofs"),
    long("sanitize-thread", "deploy/sanitize.sh thread"),
    long("sanitize-address", "deploy/sanitize.sh address"),
    long("libfuzzer", "cargo xtask fuzz --seconds 10").programs("g++"),
    long("bpf-planted", "deploy/tests/bpf-planted.sh").only_with(&[ROOT]).programs("git"),

    long("quickstart", "deploy/quickstart.sh --seconds 10"),
    long("quickstart-ipv6", "deploy/quickstart.sh --ipv6 --seconds 10").only_with(&[ROOT]),
    long("quickstart-pci", "deploy/quickstart.sh --wire pci").only_with(GUEST),
    long("quickstart-rdma", "deploy/quickstart.sh --wire rdma").only_with(GUEST),
    long("quickstart-switch", "deploy/quickstart.sh --mode hovercraft++ --wire vhost --seconds 10").only_with(&[ROOT, DPDK]),
    long("quickstart-redis", "deploy/quickstart.sh --service redis --seconds 10").programs("redis-server"),
    long("quickstart-memcached", "deploy/quickstart.sh --service memcached --seconds 10").only_with(&[X86]).programs("memcached"),
    long("minimal-debian-12-quickstart", "deploy/tests/minimal-debian.sh bookworm deploy/quickstart.sh").only_with(&[ROOT]).programs("git"),
    long("minimal-debian-12-test", "deploy/tests/minimal-debian.sh bookworm deploy/test.sh").only_with(&[ROOT]).programs("git"),
    long("minimal-debian-13-quickstart", "deploy/tests/minimal-debian.sh trixie deploy/quickstart.sh").only_with(&[ROOT]).programs("git"),
    long("minimal-debian-13-test", "deploy/tests/minimal-debian.sh trixie deploy/test.sh").only_with(&[ROOT]).programs("git"),

    // Release programs.
    long("build-release", "build_release"),
    release("lab-1", "HOVERCRAFT_PROGRAMS=$RELEASE in_full nextest debug -E 'package(hovercraft-lab)' --partition count:1/2")
        .after("build build-release").programs("etcd:etcd-server"),
    release("lab-2", "HOVERCRAFT_PROGRAMS=$RELEASE in_full nextest debug -E 'package(hovercraft-lab)' --partition count:2/2")
        .after("build build-release").programs("etcd:etcd-server"),
    rooted("ops-ipv6", r#"deploy/tests/ipv6.sh "$RELEASE" memory; deploy/tests/ipv6.sh "$RELEASE" disk"#),
    rooted("ops-encryption", r#"deploy/tests/encryption.sh "$RELEASE""#).after("build build-release")
        .programs("tcpdump openssl python3 redis-server memcached"),
    rooted("ops-firewall", r#"deploy/tests/firewall.sh "$RELEASE""#),
    rooted("ops-rolling", r#"deploy/tests/rolling.sh 100 "$RELEASE""#),
    rooted("ops-alerts", r#"deploy/tests/alerts.sh "$RELEASE""#),
    release("lab-dpdk-bench", "HOVERCRAFT_PROGRAMS=$RELEASE nextest debug --run-ignored only -E 'test(bench::dpdk::)'")
        .after("build build-release").only_with(&[DPDK]),
    release("release-instructions", "instructions release reference-sessions.json").only_with(&[DPDK]).programs("valgrind"),
    release("containers", r#"deploy/tests/containers.sh "$RELEASE""#),
    long("ops-manifests", r#"deploy/tests/manifests.sh "$DEBUG""#).after("build").only_with(&[PYTHON]).programs("kubectl:kubernetes-client"),
    release("ops-restart", r#"deploy/tests/restart.sh 1024 32 "$RELEASE""#).only_with(&[DPDK]),
    release("wheel", r#"deploy/tests/wheel.sh "$RELEASE""#).only_with(&[PYTHON]),
    release("redis-clients", r#"deploy/tests/redis-clients.sh "$RELEASE""#).only_with(&[PYTHON]).programs("redis-server"),
    release("postgresql-benchmark", r#""$RELEASE/hovercraft-lab" bench-server --init postgresql --connections 4 --rounds 1"#)
        .only_with(&[X86]).programs("pg_ctlcluster:postgresql"),
    release("postgresql-suite", "HOVERCRAFT_PROGRAMS=$RELEASE nextest debug -P background --run-ignored only -E 'test(postgresql_suite::)'")
        .after("build build-release").only_with(&[X86]).programs("pg_ctlcluster:postgresql bzip2"),
    release("redis-suite-1", "redis_suite 1 3").programs("redis-server tclsh:tcl"),
    release("redis-suite-2", "redis_suite 2 3").programs("redis-server tclsh:tcl"),
    release("redis-suite-3", "redis_suite 3 3").programs("redis-server tclsh:tcl"),

    rooted("chaos-memory", "chaos --minutes 10 --wire udp"),
    rooted("chaos-disk", "chaos --minutes 10 --wire udp --durability disk"),
    rooted("chaos-redis", "chaos --minutes 10 --wire udp --durability disk --service redis"),
    rooted("chaos-redis-cache", "chaos --minutes 10 --wire udp --service redis --maxmemory cache"),
    rooted("chaos-redis-queue", "chaos --minutes 10 --wire udp --durability disk --service redis --maxmemory queue"),
    rooted("chaos-memcached", "chaos --minutes 10 --wire udp --durability disk --service memcached"),
    rooted("chaos-encryption", "chaos --minutes 5 --encryption --durability disk"),
    rooted("chaos-ipv6", "chaos --minutes 5 --ipv6"),
    rooted("soak", "lab soak --minutes 18 --wire af_packet --seed $SEED"),

    guest("nics-6.1", r#"deploy/tests/nics.sh "$RELEASE" 6.1"#),
    guest("nics-6.12", r#"deploy/tests/nics.sh "$RELEASE" 6.12"#),
    guest("nics-faults", r#"deploy/tests/nics.sh "$RELEASE" faults"#),
    guest("nics-no-iommu", r#"deploy/tests/nics.sh "$RELEASE" no-iommu"#),
    guest("nics-zero-copy", r#"deploy/tests/nics.sh "$RELEASE" zero-copy"#),
    guest("nics-clsact", r#"deploy/tests/nics.sh "$RELEASE" clsact"#).after("build build-release"),
    guest("nics-drivers", r#"deploy/tests/nics.sh "$RELEASE" drivers"#).after("build build-release").programs("nft:nftables"),
    long("debian13", "deploy/tests/debian13.sh").only_with(GUEST),
    guest("server-guest", r#"deploy/tests/server-guest.sh "$RELEASE""#).after("build build-release"),
    guest("rdma-contract", r#"deploy/tests/rdma.sh "$DEBUG" contract"#).after("build"),
    guest("rdma-cluster", r#"deploy/tests/rdma.sh "$RELEASE" cluster"#).after("build build-release"),
    guest("rdma-replace", r#"deploy/tests/rdma.sh "$RELEASE" replace"#).after("build build-release"),
    guest("rdma-chaos-3", r#"deploy/tests/rdma.sh "$RELEASE" chaos-3"#),
    guest("rdma-chaos-5", r#"deploy/tests/rdma.sh "$RELEASE" chaos-5"#),

    // The stored data of 0.1.0, 0.2.0 and 0.3.0.
    long("build-6af5a31", "build_earlier 6af5a31 lancet-rs hovercraft-redis").programs("git"),
    release("stored-6af5a31", r#"deploy/tests/upgrade-stored.sh "$(earlier 6af5a31)" "$RELEASE" kv synthetic redis"#)
        .after("build-release build-6af5a31").programs("redis-server"),
    long("build-4cce008", "build_earlier 4cce008 lancet-rs order-book hovercraft-redis hovercraft-proxy").programs("git"),
    release("stored-4cce008", r#"deploy/tests/upgrade-stored.sh "$(earlier 4cce008)" "$RELEASE" kv synthetic redis memcached book"#)
        .after("build-release build-4cce008").only_with(&[X86]).programs("redis-server memcached"),
    long("build-600be66", "build_earlier 600be66 lancet-rs order-book hovercraft-redis hovercraft-proxy").programs("git"),
    release("stored-600be66", r#"deploy/tests/upgrade-stored.sh "$(earlier 600be66)" "$RELEASE" kv synthetic redis memcached book"#)
        .after("build-release build-600be66").only_with(&[X86]).programs("redis-server memcached"),

    // Rolling upgrades from 0.4.0 and 0.4.1.
    long("build-88ade87", "build_earlier 88ade87 lancet-rs order-book hovercraft-redis hovercraft-proxy hovercraft-host").programs("git"),
    rooted("upgrade-88ade87-memory", r#"deploy/tests/upgrade.sh "$(earlier 88ade87)" "$RELEASE" memory"#).after("build-release build-88ade87"),
    rooted("upgrade-88ade87-disk", r#"deploy/tests/upgrade.sh "$(earlier 88ade87)" "$RELEASE" disk"#).after("build-release build-88ade87"),
    release("upgrade-88ade87-services", r#"deploy/tests/upgrade-services.sh "$(earlier 88ade87)" "$RELEASE""#)
        .after("build-release build-88ade87").only_with(&[ROOT, X86]).programs("curl jq redis-server memcached"),
    rooted("mixed-88ade87", "mixed 88ade87").after("build-release build-88ade87"),
    rooted("mixed-88ade87-disk", "mixed 88ade87 --durability disk").after("build-release build-88ade87"),
    long("build-da2adde", "build_earlier da2adde lancet-rs order-book hovercraft-redis hovercraft-proxy hovercraft-host").programs("git"),
    rooted("upgrade-da2adde-memory", r#"deploy/tests/upgrade.sh "$(earlier da2adde)" "$RELEASE" memory"#).after("build-release build-da2adde"),
    rooted("upgrade-da2adde-disk", r#"deploy/tests/upgrade.sh "$(earlier da2adde)" "$RELEASE" disk"#).after("build-release build-da2adde"),
    release("upgrade-da2adde-services", r#"deploy/tests/upgrade-services.sh "$(earlier da2adde)" "$RELEASE""#)
        .after("build-release build-da2adde").only_with(&[ROOT, X86]).programs("curl jq redis-server memcached"),
    rooted("mixed-da2adde", "mixed da2adde").after("build-release build-da2adde"),
    rooted("mixed-da2adde-disk", "mixed da2adde --durability disk").after("build-release build-da2adde"),
    release("upgrade-da2adde-manual", "EARLIER=$(earlier da2adde) HOVERCRAFT_PROGRAMS=$RELEASE nextest debug -E 'test(manual::upgrading::) | test(an_upgrade_is_rehearsed)'")
        .after("build build-release build-da2adde"),
    release("upgrade-samples", r#"deploy/tests/upgrade-samples.sh "$RELEASE""#).programs("redis-server xz:xz-utils"),

    // Builds with link-time optimization.
    long("dist-build", r#"cargo build --locked --profile dist --features "$FEATURES" --bin hovercraft-bench"#),
    long("dist-instructions", "instructions dist reference.json").after("dist-build").programs("valgrind"),
    long("dist-instructions-rdma", r#"deploy/tests/rdma.sh "$TARGET/dist" instructions"#).after("dist-build").only_with(&[DPDK]).programs("jq valgrind"),
    long("dist-benchmark-build", "cargo bench --no-run --locked -p hovercraft-node --bench hand_over"),
    release("dist-benchmark", r#"HOVERCRAFT_PROGRAMS=$RELEASE deploy/benchmark.sh --quick --output "$TARGET/gate/$0.tar.gz""#)
        .after("build-release dist-benchmark-build").programs("valgrind"),
    long("package-instrument", "deploy/package.sh --stage instrument").only_with(&[ROOT]),
    long("package-profile", "deploy/package.sh --stage profile").after("package-instrument"),
    long("package-optimize", "deploy/package.sh --stage optimize").after("package-profile"),
    long("package-dpdk-instrument", "deploy/package.sh --dpdk --stage dpdk-instrument").only_with(&[ROOT]),
    long("package-dpdk-profile", "deploy/package.sh --dpdk --stage dpdk-profile").after("package-dpdk-instrument"),
    long("package-dpdk-optimize", "deploy/package.sh --dpdk --stage dpdk-optimize").after("package-dpdk-profile"),
    long("package-pack", "deploy/package.sh --dpdk --stage pack").after("package-optimize package-dpdk-optimize"),
    long("package-test", r#"deploy/tests/package.sh "$TARGET/package/out""#).after("package-pack")
        .programs("debootstrap jq systemd-nspawn:systemd-container"),
    long("package-dpdk-test", r#"deploy/tests/package-dpdk.sh "$TARGET/package/out""#).after("package-pack").only_with(GUEST),
];

const ALL: &[Mode] = &[Quick, Ci, Long];
/// A guest runs this machine's programs.
const GUEST: &[Condition] = &[ROOT, X86, DPDK];
const BMV2: Condition =
    ("hash p4c-bm2-ss simple_switch simple_switch_CLI", "p4c-bm2-ss and BMv2 are not on PATH");
const TOFINO: Condition = ("hash p4c-barefoot bfas", "p4c-barefoot and bfas are not on PATH");
const CONDA: Condition = ("hash micromamba", "needs micromamba to install its programs");
const ACTIONLINT: Condition =
    ("from_conda actionlint 1.7.12", "needs actionlint, or micromamba to install it");

const fn ci(name: &'static str, command: &'static str) -> Step {
    step(name, command).modes(&[Ci, Long])
}

const fn tested(name: &'static str, command: &'static str) -> Step {
    ci(name, command).after("build")
}

const fn background(name: &'static str, command: &'static str) -> Step {
    ci(name, command).after("setup").lane(Lane::Background)
}

const fn lint(name: &'static str, command: &'static str) -> Step {
    ci(name, command).after("setup").lane(Lane::Lint)
}

const fn proof(name: &'static str, command: &'static str) -> Step {
    background(name, command).after("build-proofs")
}

const fn long(name: &'static str, command: &'static str) -> Step {
    step(name, command).after("setup").lane(Lane::Alone).modes(&[Long])
}

const fn release(name: &'static str, command: &'static str) -> Step {
    long(name, command).after("build-release")
}

const fn rooted(name: &'static str, command: &'static str) -> Step {
    release(name, command).only_with(&[ROOT, DPDK])
}

const fn guest(name: &'static str, command: &'static str) -> Step {
    release(name, command).only_with(GUEST)
}
