use std::collections::BTreeMap;

use kv::Request;

use super::*;
use crate::job::Setup;
use crate::options::Task;

/// The job of a command line. The cluster has default limits.
fn job(line: &str) -> anyhow::Result<Job> {
    seeded_job(line, 1)
}

fn seeded_job(line: &str, seed: u64) -> anyhow::Result<Job> {
    let line = format!("lancet --rate 1 --duration 1s --seed {seed} --workload {line}");
    let Task::Load(arguments, options) = Task::parse(line.split(' ').map(Into::into).collect())?
    else {
        unreachable!("no subcommand");
    };
    let text = r#"(groups: [(mode: raft, members: [(id: 1, data: "127.0.0.1:1", admin: "127.0.0.1:2")])])"#;
    let cluster = || Ok(hovercraft_config::Cluster::from_str_at("cluster.ron".as_ref(), text)?);
    Ok(Setup::new(&arguments, &options.traffic, cluster)?.job)
}

/// The first requests of a thread, each with its update.
fn requests(job: &Job, thread: u32, count: usize) -> Vec<(Kind, Vec<u8>, Vec<u8>)> {
    let (mut source, mut body, mut update) = (Source::new(job, thread, 0), Vec::new(), Vec::new());
    (0..count)
        .map(|_| (source.draw(&mut body, &mut update).0, body.clone(), update.clone()))
        .collect()
}

fn key(body: &[u8]) -> Vec<u8> {
    Request::parse(body).unwrap().key().to_vec()
}

#[test]
fn each_ycsb_workload_has_its_mix() {
    // Percent of gets, puts, scans, and gets with an update.
    for (name, expected) in [
        ("ycsb-a", [50, 50, 0, 0]),
        ("ycsb-b", [95, 5, 0, 0]),
        ("ycsb-c", [100, 0, 0, 0]),
        ("ycsb-d", [95, 5, 0, 0]),
        ("ycsb-e", [0, 5, 95, 0]),
        ("ycsb-f", [50, 0, 0, 50]),
    ] {
        let mut found = [0_u32; 4];
        for (kind, body, update) in requests(&job(name).unwrap(), 0, 5_000) {
            let (index, expected_kind) = match Request::parse(&body).unwrap() {
                Request::Get { .. } if update.is_empty() => (0, Kind::Read),
                Request::Put { value, .. } if value.len() == 1_000 => (1, Kind::Write),
                Request::Scan { limit: 1..=100, .. } => (2, Kind::Read),
                Request::Get { key: read } if read == key(&update) => (3, Kind::Read),
                other => panic!("{other:?}"),
            };
            assert_eq!(kind, expected_kind);
            found[index] += 1;
        }
        let is_near = |(found, expected): (u32, u32)| {
            found.abs_diff(50 * expected) <= 2 * expected.min(50) + 8 * expected.min(5)
        };
        assert!(found.into_iter().zip(expected).all(is_near), "{name}: {found:?}");
    }
}

#[test]
fn keys_follow_zipfs_law() {
    let shares = |line: &str| {
        let mut counts = BTreeMap::new();
        for (_, body, _) in requests(&job(line).unwrap(), 0, 20_000) {
            *counts.entry(key(&body)).or_insert(0.0) += 1.0 / 20_000.0;
        }
        let mut shares: Vec<f64> = counts.into_values().collect();
        shares.sort_by(|a, b| b.total_cmp(a));
        shares
    };
    let (skewed, sum) =
        (shares("ycsb-c"), (1..=1_000).map(|n| f64::from(n).powf(-0.99)).sum::<f64>());
    for (rank, share) in (1..=3).zip(skewed) {
        assert!((share * sum * f64::from(rank).powf(0.99) - 1.0).abs() < 0.1, "{rank}: {share}");
    }
    let uniform = shares("ycsb-c --zipf 0");
    assert!(uniform.len() == 1_000 && uniform[0] < 0.002, "{uniform:?}");
}

#[test]
fn threads_insert_distinct_records_and_read_the_latest_most() {
    let job = Job { all_threads: 2, ..job("ycsb-d").unwrap() };
    let (mut inserted, mut reads, mut of_latest) = (Vec::new(), 0, 0);
    for thread in 0..2 {
        for (kind, body, _) in requests(&job, thread, 3_000) {
            if kind == Kind::Write {
                assert!(!inserted.contains(&key(&body)));
                inserted.push(key(&body));
            } else {
                reads += 1;
                of_latest += u32::from(inserted.last() == Some(&key(&body)));
            }
        }
    }
    assert!((reads / 9..reads / 7).contains(&of_latest), "{of_latest} of {reads}");
}

#[test]
fn another_experiment_inserts_other_records_and_another_step_continues() {
    let inserts = |job: &Job| -> Vec<Vec<u8>> {
        let writes = requests(job, 0, 1_000).into_iter().filter(|it| it.0 == Kind::Write);
        writes.take(20).map(|it| key(&it.1)).collect()
    };
    let first = job("ycsb-d").unwrap();
    let (ours, theirs) = (inserts(&first), inserts(&seeded_job("ycsb-d", 2).unwrap()));
    assert!(ours.len() == 20 && ours.iter().all(|key| !theirs.contains(key)));
    assert_eq!(inserts(&first.with_load(None, first.phases.clone(), 2)), ours);
}

/// K4 of keys.rs. Retwis writes only after a reply, and reads the same keys first.
#[test]
fn every_workload_uses_only_keys_with_the_prefix() {
    let ycsb = ["ycsb-a", "ycsb-d", "ycsb-e", "ycsb-f", "redis-ycsber"];
    let mut used: Vec<Vec<u8>> = Vec::new();
    for workload in ycsb.into_iter().chain(["kv", "retwis", "retwis-add-user"]) {
        for (_, body, update) in requests(&job(workload).unwrap(), 0, 500) {
            if let Ok(kv::Command::Txn(txn)) = kv::Command::parse(&body) {
                for op in txn.then {
                    let kv::Op::Get { key } = op else { panic!("{op:?}") };
                    used.push(key.to_vec());
                }
            } else {
                used.push(key(&body));
                used.extend((!update.is_empty()).then(|| key(&update)));
            }
        }
    }
    for workload in ["kv --protocol memcached", "kv --protocol resp", "ycsb-e --protocol resp"] {
        let job = job(&format!("{workload} --server 127.0.0.1:1")).unwrap();
        for (_, body, _) in requests(&job, 0, 500) {
            let text = String::from_utf8(body).unwrap();
            let lines: Vec<_> = text.split("\r\n").collect();
            let keys = match lines[..] {
                [_, _, "EVAL" | "EVAL_RO", ..] => vec![lines[8], lines[10]],
                [_, _, "GET" | "SET", ..] => vec![lines[4]],
                _ => vec![lines[0].split(' ').nth(1).unwrap()],
            };
            used.extend(keys.into_iter().map(Vec::from));
        }
    }
    for key in used {
        assert!(key.starts_with(b"lancet:"), "{}", key.escape_ascii());
    }
}

#[test]
fn every_request_for_a_record_goes_to_the_same_server() {
    for workload in
        ["ycsb-e --protocol resp", "ycsb-a --protocol resp", "ycsb-a --protocol memcached"]
    {
        let job = job(&format!("{workload} --server 127.0.0.1:1 --keys 30 --zipf 0")).unwrap();
        let mut servers = BTreeMap::new();
        for (_, body, _) in requests(&job, 0, 600) {
            let text = String::from_utf8(body).unwrap();
            let key = text.split_whitespace().find(|word| word.starts_with("lancet:u")).unwrap();
            let server = crate::workload::ycsb::server_of(text.as_bytes(), 3);
            assert_eq!(*servers.entry(key.to_owned()).or_insert(server), server, "{text}");
        }
        let share =
            |server| servers.values().filter(|&&it| it == server).count() * 100 / servers.len();
        assert!((0..3).all(|server| (28..39).contains(&share(server))), "{workload}: {servers:?}");
    }
}

#[test]
fn the_original_lancets_workloads_have_its_bytes() {
    let first = |line| requests(&job(line).unwrap(), 0, 1).remove(0).1;
    assert_eq!(first("echo:3"), b"###");
    assert_eq!(first("synthetic:fixed:258"), [2, 1, 0, 0, 0, 0, 0, 0]);
    assert_eq!(
        first("stss_7.0_rr:9_uni:1")[..],
        [[7, 0, 0, 0, 0, 0, 0, 0], [0; 8], [0; 8]].concat()
    );
    assert!(first("stss_1_fb_key_fb_val").len() > REQUEST_HEAD);
    let Mix::Ycsb(paper) = job("redis-ycsber").unwrap().mix else { panic!("not YCSB") };
    assert_eq!((paper.keys, paper.value, paper.reads), (1_000_000, 1_000, Reads::Scan(10)));
}

#[test]
fn options_that_do_not_fit_are_refused() {
    let tcp = "--server 127.0.0.1:1 --protocol";
    for (line, words) in [
        ("ycsb-g", "ycsb-a to ycsb-f"),
        ("kv --preload", "need a YCSB workload"),
        ("ycsb-a --scan-max 3", "needs the workload ycsb-e"),
        ("ycsb-f --history h", "--history needs"),
        ("ycsb-e --value 100000", "limits.reply_max"),
        ("echo:4000000000", "limits.request_max"),
        ("echo:x", "echo:<bytes>"),
        ("stss_1_0_lognorm:20:1", "reply size"),
        ("stss_1_0_0 --stale-reads", "no reads"),
        ("stss_1_0_0 --read-index", "--read-index: the workload has no reads"),
        ("kv --protocol resp", "needs a server"),
        ("kv --server 127.0.0.1:1", "needs --protocol"),
        ("kv --protocol resp --server 127.0.0.1", "HOST:PORT"),
        (&format!("stss_1_0_0 {tcp} resp"), "over TCP"),
        (&format!("ycsb-e {tcp} memcached"), "no scans"),
        (&format!("kv {tcp} memcached --wait 1"), "needs --protocol resp"),
    ] {
        let error = format!("{:#}", job(line).unwrap_err());
        assert!(error.contains(words), "{line}: {error}");
    }
}
