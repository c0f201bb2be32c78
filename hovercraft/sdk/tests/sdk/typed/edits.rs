//! A program that contradicts the cluster's description of its service does not start.

use std::env;

use hovercraft_sdk::node::Node;
use hovercraft_sdk::testing::{Encryption, Harness, TestCluster};
use hovercraft_sdk::typed::{Error, Interface, Rejection, Runtime};
use hovercraft_testkit::os::{Output, run, wait_for};
use hovercraft_testkit::processes::run_as_node;
use hovercraft_testkit::{Builder, Program};

use super::Replicas;

/// One release of a bank. Each argument replaces a part of the first release.
macro_rules! bank {
    ($module:ident: $($part:ident = [$($tokens:tt)*]),*) => {
        bank!(@with $module [1..=1] [deposit] [u64] [from, to] [Card, Cash] [Kind] [1] [] $($part [$($tokens)*])*);
    };
    (@with $m:ident $a:tt $b:tt $c:tt $d:tt $e:tt $f:tt $g:tt $h:tt versions $new:tt $($rest:tt)*) => {
        bank!(@with $m $new $b $c $d $e $f $g $h $($rest)*);
    };
    (@with $m:ident $a:tt $b:tt $c:tt $d:tt $e:tt $f:tt $g:tt $h:tt deposit $new:tt $($rest:tt)*) => {
        bank!(@with $m $a $new $c $d $e $f $g $h $($rest)*);
    };
    (@with $m:ident $a:tt $b:tt $c:tt $d:tt $e:tt $f:tt $g:tt $h:tt amount $new:tt $($rest:tt)*) => {
        bank!(@with $m $a $b $new $d $e $f $g $h $($rest)*);
    };
    (@with $m:ident $a:tt $b:tt $c:tt $d:tt $e:tt $f:tt $g:tt $h:tt accounts $new:tt $($rest:tt)*) => {
        bank!(@with $m $a $b $c $new $e $f $g $h $($rest)*);
    };
    (@with $m:ident $a:tt $b:tt $c:tt $d:tt $e:tt $f:tt $g:tt $h:tt variants $new:tt $($rest:tt)*) => {
        bank!(@with $m $a $b $c $d $new $f $g $h $($rest)*);
    };
    (@with $m:ident $a:tt $b:tt $c:tt $d:tt $e:tt $f:tt $g:tt $h:tt kind $new:tt $($rest:tt)*) => {
        bank!(@with $m $a $b $c $d $e $new $g $h $($rest)*);
    };
    (@with $m:ident $a:tt $b:tt $c:tt $d:tt $e:tt $f:tt $g:tt $h:tt fee $new:tt $($rest:tt)*) => {
        bank!(@with $m $a $b $c $d $e $f $new $h $($rest)*);
    };
    (@with $m:ident $a:tt $b:tt $c:tt $d:tt $e:tt $f:tt $g:tt $h:tt more $new:tt $($rest:tt)*) => {
        bank!(@with $m $a $b $c $d $e $f $g $new $($rest)*);
    };
    (@with $module:ident [$($versions:tt)*] [$deposit:ident] [$amount:ident] [$first:ident, $second:ident]
        [$($variant:ident),*] [$kind:ident] [$fee:literal] [$($more:tt)*]) => {
        mod $module {
            use hovercraft_sdk::typed::{Map, State, service};
            use serde::{Deserialize, Serialize};

            #[derive(Clone, State)]
            pub(super) struct Bank {
                balances: Map<u32, u64>,
                fee: u64,
            }

            impl Default for Bank {
                fn default() -> Self {
                    Self { balances: Map::new(), fee: $fee }
                }
            }

            #[derive(Deserialize, Serialize)]
            pub(super) enum $kind { $($variant),* }

            #[service(name = "bank", versions = $($versions)*)]
            impl Bank {
                #[allow(clippy::useless_conversion, reason = "one release has a narrower amount")]
                pub fn $deposit(&mut self, account: u32, amount: $amount, _kinds: Vec<$kind>) {
                    *self.balances.entry(account).or_default() += u64::from(amount) - self.fee;
                }

                pub fn transfer(&mut self, $first: u32, $second: u32) {
                    let balance = self.balances.remove(&$first).unwrap_or_default();
                    *self.balances.entry($second).or_default() += balance;
                }

                pub fn balance(&self, account: u32) -> Option<u64> {
                    self.balances.get(&account).copied()
                }

                $($more)*
            }
        }
    };
}

bank!(first:);
bank!(renamed_type: kind = [Payment], accounts = [source, to]);
bank!(second_version: versions = [1..=2], more = [#[since(2)] pub fn bonus(&mut self) {}]);
bank!(other_second_version: versions = [1..=2], more = [#[since(2)] pub fn malus(&mut self) {}]);
bank!(removing: versions = [2..=3], more = [#[since(2)] #[removed_in(3)] pub fn bonus(&mut self) {}]);
bank!(removed: versions = [3..=3]);
bank!(new_migration: more = [#[migrate(to = 1)] fn seed(&mut self) {}]);
bank!(renamed_call: deposit = [credit]);
bank!(renamed_variant: variants = [Card, Coins]);
bank!(new_variant: versions = [1..=2], variants = [Card, Cash, Coins]);
bank!(swapped_arguments: accounts = [to, from]);
bank!(narrower_argument: amount = [u16]);
bank!(changed_default: fee = [2]);
bank!(forgotten_since: versions = [1..=2], more = [pub fn bonus(&mut self) {}]);

const RELEASE: &str = "HOVERCRAFT_TEST_RELEASE";

macro_rules! edits {
    ($($module:ident => $difference:literal,)*) => {
        /// Each faulty release, and what its refusal says.
        const EDITS: &[(&str, &str)] = &[$((stringify!($module), $difference)),*];

        #[test]
        #[ignore = "a node's process, which other tests start"]
        fn node() {
            let node = match env::var(RELEASE).unwrap_or_default().as_str() {
                $(stringify!($module) => Node::of::<$module::Bank>(),)*
                "renamed_type" => Node::of::<renamed_type::Bank>(),
                "second_version" => Node::of::<second_version::Bank>(),
                "other_second_version" => Node::of::<other_second_version::Bank>(),
                _ => Node::of::<first::Bank>(),
            };
            run_as_node(|words| node.args(words).run());
        }

        #[test]
        fn a_test_makes_the_comparison_of_a_node() {
            let stored: Interface = Interface::of::<first::Bank>(1).unwrap().to_json().parse().unwrap();
            $(assert_eq!(stored.check::<$module::Bank>().unwrap_err().differences().join("; "), $difference);)*
            stored.check::<renamed_type::Bank>().unwrap();
            stored.check::<second_version::Bank>().unwrap();
            let second = Interface::of::<second_version::Bank>(2).unwrap();
            assert_eq!(second.check::<first::Bank>().unwrap_err().differences(), ["`versions` does not include it"]);
        }
    };
}

edits! {
    renamed_call => "the call `deposit` is missing; the call `credit` is new",
    renamed_variant => "the variant `Cash` of `deposit(kinds)[]` is missing; the variant `Coins` of `deposit(kinds)[]` is new",
    new_variant => "the variant `Coins` of `deposit(kinds)[]` is new",
    swapped_arguments => "`transfer` takes (to, from), and took (from, to)",
    narrower_argument => "the type of `deposit(amount)` is u16, and was u64",
    changed_default => "the initial value of `fee` is 2, and was 1",
    new_migration => "the number of `#[migrate(to = 1)]` methods is 1, and was 0",
    forgotten_since => "the call `bonus` is new",
}

/// Stored descriptions are compared with those of later releases, so this text cannot change.
#[test]
fn a_description_has_its_documented_form() {
    let expected = concat!(
        r#"{"service":"bank","version":1,"program":{"oldest":1,"newest":1},"calls":["#,
        r#"{"name":"balance","write":false,"operator":false,"arguments":[{"name":"account","type":"u32"}],"#,
        r#""value":{"option":"u64"},"error":null},"#,
        r#"{"name":"deposit","write":true,"operator":false,"arguments":[{"name":"account","type":"u32"},"#,
        r#"{"name":"amount","type":"u64"},{"name":"kinds","type":{"list":{"named":"Kind"}}}],"value":"unit","error":null},"#,
        r#"{"name":"transfer","write":true,"operator":false,"arguments":[{"name":"from","type":"u32"},"#,
        r#"{"name":"to","type":"u32"}],"value":"unit","error":null}],"#,
        r#""state":{"named":"Bank"},"initial":{"balances":"empty","fee":"1"},"timers":{},"#,
        r#""events":{"type":"unit","bytes":16777216,"acknowledged":false},"#,
        r#""callers":false,"session_closed":0,"migrations":[],"types":{"#,
        r#""Bank":{"struct":[{"name":"balances","type":{"map":{"key":"u32","value":"u64"}}},{"name":"fee","type":"u64"}]},"#,
        r#""Kind":{"enum":[{"name":"Card"},{"name":"Cash"}]}}}"#,
    );
    assert_eq!(Interface::of::<first::Bank>(1).unwrap().to_json(), expected);
}

#[test]
fn the_harness_names_a_contradiction_between_two_releases() {
    let old = Runtime::<first::Bank>::default();
    let mut harness =
        Harness::with_releases(old, Runtime::<forgotten_since::Bank>::default, 1).quiet();
    let failure = harness.configure(1, "").unwrap_err().to_string();
    assert!(
        failure.contains("the call `bonus` is new") && failure.contains("`#[since(2)]`"),
        "{failure}"
    );
}

#[test]
fn a_call_is_removed_in_two_releases() {
    let mut bank = Replicas::of::<removing::Bank>(2);
    bank.call(removing::BankRequest::bonus()).unwrap();
    bank.harness.configure(3, "").unwrap();
    assert_eq!(
        bank.call(removing::BankRequest::bonus()),
        Err(Error::Rejected(Rejection::UnknownMethod))
    );
    Interface::of::<second_version::Bank>(2).unwrap().check::<removing::Bank>().unwrap();
    Interface::of::<removing::Bank>(3).unwrap().check::<removed::Bank>().unwrap();
}

fn program(release: &str) -> Program {
    Program::test("typed::edits::node").env(RELEASE, release)
}

fn nodes() -> Builder {
    TestCluster::processes(program("first")).service("bank").encryption(Encryption::Required)
}

fn with_a_balance(nodes: Builder) -> TestCluster {
    let cluster = nodes.start();
    let mut bank = first::BankClient::new(cluster.client());
    bank.deposit(1, 401, vec![first::Kind::Cash]).wait().unwrap();
    bank.transfer(1, 2).wait().unwrap();
    cluster
}

fn start(cluster: &TestCluster, node: u8, release: &str) {
    cluster.set_program(node, program(release));
    cluster.start(node);
}

/// Runs a node until it exits.
fn run_node(cluster: &TestCluster, node: u8, release: &str, arguments: &str) -> Output {
    cluster.set_program(node, program(release));
    run(&mut cluster.node_command(node, arguments))
}

fn assert_whole(cluster: &TestCluster) {
    assert_eq!(first::BankClient::new(cluster.client()).balance(2).wait(), Ok(Some(400)));
    cluster.ctl_until("compare", Output::is_success);
}

#[test]
fn each_edit_is_refused_after_a_crash_and_the_old_program_has_all_data() {
    let cluster = with_a_balance(nodes().on_disk());
    cluster.kill_all();
    for (release, difference) in EDITS {
        // A node may not know what is committed until the cluster has a leader.
        (1..=3).for_each(|node| start(&cluster, node, release));
        let refusal = format!("of the service bank: {difference}.");
        let refused =
            wait_for("a refusal", || (1..=3).find(|&node| cluster.log(node).contains(&refusal)));
        assert_eq!(cluster.exit_code(refused), Some(2), "{release}");
        cluster.kill_all();
    }
    (1..=3).for_each(|node| start(&cluster, node, "renamed_type"));
    assert_whole(&cluster);

    cluster.ctl("snapshot save bank.snapshot").succeeds();
    cluster.kill_all();
    let restoring = run_node(&cluster, 1, "changed_default", "--restore bank.snapshot");
    restoring.exits(2).says("the initial value of `fee`").says("start the previous program");
    (1..=3).for_each(|node| start(&cluster, node, "first"));
    assert_whole(&cluster);
}

#[test]
fn a_node_without_data_exits_when_it_learns_the_description() {
    let cluster = with_a_balance(nodes());
    let node = cluster.followers()[0];
    cluster.kill(node);
    run_node(&cluster, node, "forgotten_since", "").exits(2).says("the call `bonus` is new");
    start(&cluster, node, "second_version");
    cluster.wait_until_ready(node);
    assert_whole(&cluster);
}

#[test]
fn an_upgrade_stores_the_new_description_once_all_members_agree_on_it() {
    // The description is longer than any request.
    let cluster = with_a_balance(nodes().on_disk().config(r#"limits: (request_max: "512B")"#));
    let install = |node, release| {
        cluster.kill(node);
        start(&cluster, node, release);
        cluster.wait_until_ready(node);
    };
    install(1, "second_version");
    install(2, "second_version");
    install(3, "other_second_version");
    let is_refused =
        |output: &Output| output.text().contains("have different programs for version 2");
    cluster.ctl_until("upgrade", is_refused).exits(1).says("Nothing was changed");
    install(3, "second_version");
    cluster.ctl_until("upgrade", Output::is_success);
    cluster.ctl("describe").succeeds().prints("service bank, version 2").prints("bonus()");

    cluster.kill(3);
    cluster
        .ctl_until("upgrade", |output| output.text().contains("must know every member's program"))
        .exits(1);
    run_node(&cluster, 3, "other_second_version", "").exits(2).says("the call `bonus` is missing");
    start(&cluster, 3, "second_version");
    assert_whole(&cluster);
}
