//! What a script's time limit counts. The tests count rounds of a loop, never time.

use r2p2::service::{Service, state_hash};
use redis_service::Redis;

use crate::replicas::{Log, apply};
use crate::support::encoded;

/// A limit of 100,000 steps, a list and a hash of 1,000 elements, and a string of 160,000 bytes.
const DATA: &str = "eval for~i=1,1000~do~redis.call('rpush','list',i)~redis.call('hset','hash',i,i)~end 0; \
    setrange text 159999 x; config set busy-reply-threshold 1";

/// Executes a write on both nodes, which have to agree.
fn on_both(log: &mut Log, nodes: &mut [Redis; 2], commands: &str) -> String {
    let entry = log.entry(0, &encoded(commands), false);
    let [one, other] = nodes.each_mut().map(|redis| log.read(0, &apply(redis, &entry, false)));
    assert_eq!(one, other);
    one
}

/// How often an endless loop begins `body`, as a script and as a function.
fn rounds(log: &mut Log, nodes: &mut [Redis; 2], setup: &str, body: &str) -> [usize; 2] {
    let script = format!("{setup}~while~true~do~redis.call('incr','n')~{body}~end");
    let library = format!("#!lua~name=l\nredis.register_function('f',function()~{script}~end)");
    on_both(log, nodes, &format!("function load replace {library}"));
    [format!("eval {script} 0"), "fcall f 0".to_owned()].map(|call| {
        let reply = on_both(log, nodes, &format!("{call}; getdel n"));
        assert!(reply.contains("Script stopped"), "{reply}");
        reply.rsplit("; ").next().unwrap().parse().unwrap()
    })
}

#[test]
fn m1_with_rules_2_the_budget_counts_replies_and_arguments() {
    let (mut log, mut nodes) = Log::begin::<2>();
    on_both(&mut log, &mut nodes, &format!("{DATA}; config set hovercraft-rules 2"));
    let mut snapshot = nodes[0].snapshot();
    nodes[1].restore(&mut *snapshot).unwrap();
    // Each round costs a little more than 20,000 steps.
    for (setup, body) in [
        ("", "redis.call('lrange','list',0,-1)"),
        ("", "redis.pcall('get','text')"),
        ("", "pcall(redis.call,'lrange','list',0,-1)"),
        ("local~function~all()~return~redis.call('lrange','list',0,-1)~end", "all()"),
        ("", "coroutine.resume(coroutine.create(function()~redis.call('get','text')~end))"),
        ("local~text=string.rep('x',160000)", "redis.call('set','copy',text)"),
        ("local~text=string.rep('x',160000)", "pcall(redis.call,'lpush','text',text)"),
        (
            "local~keys={string.byte(string.rep('x',1000),1,-1)}",
            "redis.call('exists',unpack(keys))",
        ),
    ] {
        // A stop within a coroutine reaches its caller at the next command.
        let wanted = 5 + usize::from(body.starts_with("coroutine"));
        assert_eq!(rounds(&mut log, &mut nodes, setup, body), [wanted; 2], "{body}");
    }
    // 2,000 values, each sorted for 20 steps and returned for 20.
    assert_eq!(
        rounds(&mut log, &mut nodes, "redis.setresp(3)", "redis.call('hgetall','hash')"),
        [2; 2]
    );
    assert_eq!(state_hash(&nodes[0]), state_hash(&nodes[1]));
}

#[test]
fn with_rules_1_only_a_script_that_cannot_write_counts_data() {
    let (mut log, mut nodes) = Log::begin::<2>();
    on_both(&mut log, &mut nodes, &format!("{DATA}; zadd z 1 b 2 a"));
    // The counts of release 0.1.0: old logs have to replay to the same state.
    assert_eq!(rounds(&mut log, &mut nodes, "", "redis.call('get','text')"), [545; 2]);
    assert_eq!(rounds(&mut log, &mut nodes, "", "redis.call('zrangebylex','z','-','+')"), [539; 2]);
    let script = "for~i=1,20~do~redis.call('lrange','list',0,-1)~end 0";
    assert_eq!(on_both(&mut log, &mut nodes, &format!("eval {script}")), "nil");
    assert!(on_both(&mut log, &mut nodes, &format!("eval_ro {script}")).contains("Script stopped"));
}

/// Redis 7.0 has no `os`, and both nodes give the same error.
#[test]
fn m1_os_clock_is_the_same_on_every_node() {
    let (mut log, mut nodes) = Log::begin::<2>();
    let script = "local~n=0~while~os.clock()<0.01~do~n=n+1~end~redis.call('set','k',n..os.clock())~return~redis.call('get','k')";
    let reply = on_both(&mut log, &mut nodes, &format!("eval {script} 0"));
    assert!(reply.contains("0.01") || reply.contains("global variable 'os'"), "{reply}");
    assert_eq!(state_hash(&nodes[0]), state_hash(&nodes[1]));
}
