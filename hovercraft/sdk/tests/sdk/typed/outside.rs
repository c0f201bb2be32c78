//! Builds a user's crate outside the checkout, from the git URL of its last commit.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use hovercraft_sdk::client::Start;
use hovercraft_sdk::testing::{Encryption, TestCluster};
use hovercraft_sdk::typed::{Error, Rejection, Subscription};
use hovercraft_testkit::PATIENCE;
use hovercraft_testkit::os::{meanwhile, wait_until};
use hovercraft_testkit::processes::patient;
use tempfile::TempDir;

use super::ledger::*;

const LEDGER: &str = include_str!("../../../examples/ledger.rs");
const RESERVATIONS: &str = include_str!("../../../../../apps/reservations/src/lib.rs");

/// A field, the content of the `#[service]` block, and a part of the compiler's message.
const MISTAKES: [(&str, &str, &str); 16] = [
    ("a: std::collections::HashMap<u8, u8>", "", "use `Map` or `Set`"),
    ("a: Option<std::time::Instant>", "", "store the `Duration` that `Context::now` returns"),
    ("a: std::cell::Cell<u8>", "", "use a plain value"),
    ("a: Map<u8, std::sync::Arc<std::sync::Mutex<u8>>>", "", "use a plain value"),
    ("log: Vec<u8>", "", "copy the whole collection in the field `log` of `Bad`"),
    ("next: Option<Box<Bad>>", "", "cannot contain its own type"),
    ("a: Map<u8, [u8; 4096]>", "", "may have 2 KiB inline"),
    ("", "#[operator] pub fn f(&mut self) {}", "add `callers_from = 1`"),
    (
        "",
        "pub fn f(&mut self, _: std::collections::HashSet<u8>) {}",
        "use `BTreeMap` or `BTreeSet`",
    ),
    ("a: Since<2, u8>", "", "names a version that the service lacks"),
    ("", "#[since(2)] pub fn f(&self) {}", "names a version that the service lacks"),
    ("a: u8", "pub fn f(&self) { self.a = 1; }", "cannot assign to `self.a`"),
    ("", "pub fn f(&mut self) -> Outcome { Ok(()) }", "write this type as `Result<T, E>`"),
    ("", "pub fn f(&self) -> &str { \"\" }", "must return an owned value"),
    (
        "",
        "pub fn f(&mut self, c: &mut Context<Self>) { c.cancel_timer(1_u8); }",
        "has no timer for this type of key",
    ),
    ("", "#[timer] fn f(&mut self, _: u8) -> bool { true }", "write `#[timer] fn name"),
];

struct UserCrate(TempDir);

impl UserCrate {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap();
        let manifest = format!(
            "[package]\nname = \"ledger\"\nversion = \"7.0.0\"\nedition = \"2024\"\n\n[dependencies]\n\
             hovercraft-sdk = {{ git = \"file://{}\", features = [\"rust_decimal\", \"uuid\"] }}\n\
             serde = {{ version = \"1\", features = [\"derive\"] }}\nrust_decimal = \"1\"\nuuid = \"1\"\n\n\
             [profile.dev]\ndebug = false\n",
            root.display()
        );
        fs::write(directory.path().join("Cargo.toml"), manifest).unwrap();
        fs::create_dir_all(directory.path().join("src/bin")).unwrap();
        Self(directory)
    }

    /// Returns the program, or the compiler's errors.
    fn build(&self, name: &str, source: &str) -> Result<PathBuf, String> {
        self.build_with(name, source, &[])
    }

    fn build_with(&self, name: &str, source: &str, flags: &[&str]) -> Result<PathBuf, String> {
        let path = self.0.path();
        fs::write(path.join(format!("src/bin/{name}.rs")), source).unwrap();
        let mut cargo = Command::new(env!("CARGO"));
        let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("outside");
        cargo.args(["rustc", "--bin", name, "--target-dir"]).arg(&target).current_dir(path);
        cargo.arg("--").args(flags);
        let output = cargo.output().unwrap();
        let program = output.status.success().then(|| target.join("debug").join(name));
        program.ok_or_else(|| String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

/// The ledger without all that version 2 adds.
fn first_release() -> String {
    let mut source = LEDGER.replace("versions = 1..=2, ", "");
    for (start, end) in [
        ("    frozen: Since", "\n"),
        ("    open_holds: Since", "\n"),
        ("impl Account", "\n}\n"),
        ("        if self.frozen", "}\n"),
        ("        payer.count_holds", "\n"),
        ("    /// Refuses further holds", "\n    }\n"),
        ("    #[migrate", "\n    }\n"),
        ("        self.account(hold.from)?.count_holds", "\n"),
    ] {
        let from = source.find(start).unwrap();
        source.replace_range(from..from + source[from..].find(end).unwrap() + end.len(), "");
    }
    source
}

#[test]
#[ignore = "builds the SDK again. The long step `typed-outside` runs it"]
fn mistakes_do_not_compile_and_a_ledger_is_upgraded_under_load() {
    let user = UserCrate::new();
    let build =
        |name, source: &str| user.build(name, source).unwrap_or_else(|errors| panic!("{errors}"));
    let (old, new) = (build("first", &first_release()), build("second", LEDGER));
    let source = |field, method| {
        format!(
            "use hovercraft_sdk::typed::*;\ntype Outcome = Result<(), u8>;\n\
             #[derive(Clone, Default, State)]\nstruct Bad {{ {field} }}\n\
             #[service(name = \"bad\")]\nimpl Bad {{ {method} }}\nfn main() {{}}\n"
        )
    };
    build("mistake", &source("a: u8", "pub fn f(&self) {}"));
    for (field, method, message) in MISTAKES {
        let errors = user.build("mistake", &source(field, method)).unwrap_err();
        assert!(errors.contains(message), "{field}{method}\n{errors}");
    }
    let errors = user.build_with("mistake", LEDGER, &["-Cpanic=abort"]).unwrap_err();
    assert!(errors.contains("cannot be built with `panic = \"abort\"`"), "{errors}");
    upgrade_under_load(&old, &new);

    let main = "fn main() -> std::process::ExitCode { hovercraft_sdk::node::Node::of::<Reservations>().run() }";
    sell_a_seat(&build("reservations", &format!("{RESERVATIONS}{main}")));
}

fn sell_a_seat(program: &Path) {
    let cluster = TestCluster::processes(program).service("reservations").on_disk();
    let cluster = cluster.encryption(Encryption::Required).start();
    let customer = "67e55044-10b1-426f-9247-bb680e5fe0c8";
    cluster.ctl("call offer A1 19.90").succeeds();
    cluster.ctl(&format!("call hold A1 {customer} 600")).succeeds();
    cluster.ctl(&format!("call pay A1 {customer}")).succeeds().prints(customer);
    cluster.ctl("call revenue").succeeds().prints("\"19.90\"");
}

fn upgrade_under_load(old: &Path, new: &Path) {
    let cluster = TestCluster::processes(old).service("ledger").on_disk();
    let cluster = cluster.encryption(Encryption::Required).start();
    let mut operator = LedgerClient::new(cluster.client());
    operator.deposit(1, u32::MAX).wait().unwrap();
    operator.deposit(2, 0).wait().unwrap();
    let hold = Hold { from: 1, to: 2, amount: 1 };
    let lasting = operator.hold(hold, Duration::from_secs(3_600)).wait().unwrap();

    let (mut payer, payments) = (LedgerClient::new(cluster.client()), AtomicU64::new(0));
    let pay = || {
        payer.hold(Hold { amount: 2, ..hold }, Duration::from_millis(20)).wait().unwrap();
        let id = payer.hold(hold, PATIENCE).wait().unwrap();
        payer.capture(id).wait().unwrap();
        payments.fetch_add(1, Relaxed);
    };
    let more_payments = || {
        let wanted = payments.load(Relaxed) + 100;
        wait_until("more payments", || payments.load(Relaxed) >= wanted);
    };
    meanwhile(pay, || {
        for node in 1..=3 {
            more_payments();
            cluster.ctl("compare").succeeds();
            cluster.stop(node);
            cluster.set_program(node, new);
            cluster.start(node);
            cluster.wait_until_ready(node);
        }
        assert_eq!(operator.freeze(2).wait(), Err(Error::Rejected(Rejection::UnknownMethod)));
        cluster.ctl("upgrade").succeeds().prints("version 2");
        more_payments();
    });

    let payments = payments.into_inner();
    let subscription = Subscription::<Ledger>::new().start(Start::Oldest);
    let mut events = subscription.listen(&patient(&cluster.config())).unwrap();
    let postings = (0..2 * payments).map(|_| events.next(PATIENCE).unwrap().unwrap().value);
    assert_eq!(postings.filter(|it| *it == Posting::Captured(hold)).count() as u64, payments);
    assert_eq!(operator.balance(2).wait(), Ok(Some(payments)));
    assert_eq!(operator.total().wait(), Ok(u32::MAX.into()));
    assert_eq!(operator.freeze(1).wait(), Ok(1), "the migration has counted the lasting hold");
    assert_eq!(operator.capture(lasting).wait(), Ok(()));
    cluster.ctl("compare").succeeds();
    println!("{payments} payments");
}
