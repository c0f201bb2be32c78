//! Scripts: what their time limit counts, scans, flags and the script cache. The tests count work, never time.

use std::collections::BTreeSet;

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
    testing::needs!("redis-server");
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
    testing::needs!("redis-server");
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
    testing::needs!("redis-server");
    let (mut log, mut nodes) = Log::begin::<2>();
    let script = "local~n=0~while~os.clock()<0.01~do~n=n+1~end~redis.call('set','k',n..os.clock())~return~redis.call('get','k')";
    let reply = on_both(&mut log, &mut nodes, &format!("eval {script} 0"));
    assert!(reply.contains("0.01") || reply.contains("global variable 'os'"), "{reply}");
    assert_eq!(state_hash(&nodes[0]), state_hash(&nodes[1]));
}

/// Two nodes with rules 3 and equal data. The second has restored a snapshot, so its tables have other sizes.
fn unlike_nodes(fill: &str) -> (Log, [Redis; 2]) {
    let (mut log, mut nodes) = Log::upgraded::<2>();
    on_both(&mut log, &mut nodes, &format!("eval {fill} 0"));
    let mut snapshot = nodes[0].snapshot();
    nodes[1].restore(&mut *snapshot).unwrap();
    (log, nodes)
}

/// Each scan, the command that adds an element `e` to its table, and the command that removes it.
const TABLES: [(&str, &str, &str); 4] = [
    ("'scan'", "'set',e,1", "'del',e"),
    ("'sscan','t'", "'sadd','t',e", "'srem','t',e"),
    ("'hscan','t'", "'hset','t',e,1", "'hdel','t',e"),
    ("'zscan','t'", "'zadd','t',1,e", "'zrem','t',e"),
];

/// Adds the elements `e1` to `e600`, in a table that was larger.
fn fill(add: &str, remove: &str) -> String {
    format!(
        "for~i=1,2100~do~local~e='e'..i~redis.call({add})~end~for~i=601,2100~do~local~e='e'..i~redis.call({remove})~end"
    )
}

#[test]
fn p2_a_scan_in_a_script_pages_and_returns_each_element_once_while_the_table_changes() {
    testing::needs!("redis-server");
    for (scan, add, remove) in TABLES {
        let (mut log, mut nodes) = unlike_nodes(&fill(add, remove));
        // It removes each original element that it finds, and adds others at first.
        let script = format!(
            "local~c,found,longest,trace=0,0,0,''~repeat~local~page=redis.call({scan},c,'count',20)~\
            c=tonumber(page[1])~trace=redis.sha1hex(trace..cjson.encode(page))~longest=math.max(longest,#page[2])~\
            for~_,e~in~ipairs(page[2])~do~if~e:sub(1,1)=='e'~then~found=found+1~redis.call({remove})~\
            if~found<60~then~for~i=1,9~do~local~e='n'..i..e~redis.call({add})~end~end~end~end~\
            until~c==0~return~{{found,longest,trace}}"
        );
        let reply = on_both(&mut log, &mut nodes, &format!("eval {script} 0"));
        let longest = if add.contains("set',e") || add.contains("sadd") { 20 } else { 40 };
        assert!(reply.starts_with(&format!("*[:600 :{longest} ")), "{scan}: {reply}");
        assert_eq!(state_hash(&nodes[0]), state_hash(&nodes[1]));
    }
}

/// How often the server itself has executed a command. Only a script that cannot write sees these counters.
fn calls(log: &mut Log, redis: &mut Redis, command: &str) -> u32 {
    let stats = log.write(redis, 0, "eval_ro return~redis.call('info','commandstats') 0");
    let counted = stats.split(&format!("cmdstat_{command}:calls=")).nth(1);
    counted.map_or(0, |rest| rest.split(',').next().unwrap().parse().unwrap())
}

#[test]
fn p3_a_page_or_a_random_choice_reads_only_a_small_part_of_the_table() {
    testing::needs!("redis-server");
    let (mut log, [mut redis]) = Log::upgraded();
    let choices = ["'randomkey'", "'spop','t'", "'hrandfield','t'", "'zrandmember','t'"];
    for ((scan, add, _), choice) in TABLES.into_iter().zip(choices) {
        let fill = format!("for~i=1,4000~do~local~e='e'..i~redis.call({add})~end");
        log.write(&mut redis, 0, &format!("flushall; eval {fill} 0"));
        let counted = [scan.split('\'').nth(1).unwrap(), "keys", "smembers", "hkeys"];
        let before = counted.map(|command| calls(&mut log, &mut redis, command));
        let script = format!("for~i=1,20~do~redis.call({scan},i)~redis.call({choice})~end");
        assert_eq!(log.write(&mut redis, 0, &format!("eval {script} 0")), "nil");
        let after = counted.map(|command| calls(&mut log, &mut redis, command));
        // Full scans would take four calls each: 100 calls for the pages, and 160 for the choices.
        let limit = if choice.contains("zrand") { 60 } else { 160 };
        assert!((40..limit).contains(&(after[0] - before[0])), "{scan}: {before:?} {after:?}");
        assert_eq!(after[1..], before[1..]);
    }
}

#[test]
fn m1_a_zero_byte_in_a_name_does_not_hide_a_command_from_the_machine() {
    testing::needs!("redis-server");
    let (mut log, [mut redis]) = Log::upgraded();
    let script = "local~ran=0~for~n=1,2000~do~if~pcall(redis.call,'lolwut\\0'..n)~or~\
        pcall(redis.call,'memory','stats\\0'..n)~then~ran=ran+1~end~end~\
        redis.call('set','a\\0b',ran)~return~redis.call('get','a\\0b')";
    assert_eq!(log.write(&mut redis, 0, &format!("eval {script} 0")), "0");
}

#[test]
fn a_script_cannot_tell_the_commands_that_release_0_1_0_lacks_from_unknown_ones() {
    testing::needs!("redis-server");
    let (mut log, [mut redis]) = Log::begin();
    let errors = ["hc.upgrade", "hc.memory", "hc.nothing"]
        .map(|name| log.write(&mut redis, 0, &format!("eval return~redis.pcall('{name}').err 0")));
    assert!(errors[2].replace("Redis ", "").contains("Unknown command"), "{errors:?}");
    assert_eq!(errors[..2], [&*errors[2]; 2]);
}

#[test]
fn p1_options_small_collections_and_expired_keys_in_a_scan() {
    testing::needs!("redis-server");
    let (mut log, mut nodes) = unlike_nodes(&fill("'set',e,1", "'del',e"));
    let mut call = |words: &str| {
        on_both(&mut log, &mut nodes, &format!("eval return~redis.pcall(unpack(ARGV)) 0 {words}"))
    };
    call("zadd z 1.5 b 2 a");
    assert_eq!(call("zscan z 0 count 1"), "*[0 *[a 2 b 1.5]]");
    assert_eq!(call("sscan missing 0"), "*[0 *[]]");
    assert_eq!(call("scan 0 count 9223372036854775807 match e59[12]"), "*[0 *[e591 e592]]");
    assert_eq!(call("scan 0 TYPE ZSET COUNT 5000"), "*[0 *[z]]");
    for wrong in ["scan x", "scan 0 count 0", "scan 0 match", "hscan z 0", "zscan z 0 type zset"] {
        assert!(call(wrong).starts_with('-'), "{wrong}");
    }
    let script = "for~i=1,200~do~redis.call('set','old'..i,1,'pxat',5)~end~redis.call('scan',0)~return~redis.call('dbsize')";
    assert_eq!(on_both(&mut log, &mut nodes, &format!("eval {script} 0")), ":601");
}

/// Adds 1,000 members to the set `t`, `thousands` times.
fn large_set(thousands: usize) -> String {
    format!(
        "for~i=1,{thousands}~do~local~m={{}}~for~j=1,1000~do~m[j]=i..':'..j~end~redis.call('sadd','t',unpack(m))~end"
    )
}

#[test]
fn m1_random_choices_from_large_tables_are_equal_on_all_nodes_and_fair() {
    testing::needs!("redis-server");
    let (mut log, mut nodes) = unlike_nodes(&large_set(2));
    let script = "for~i=1,149~do~redis.call('set',i,1)~end~local~seen,keys,sum={},0,0~for~i=1,1500~do~\
        local~k=redis.call('randomkey')~seen[k]=(seen[k]~or~0)+1~end~\
        for~_,n~in~pairs(seen)~do~keys=keys+1~sum=sum+(n-10)^2/10~end~return~{keys,sum<220}";
    // The sum is chi-squared with 149 degrees of freedom.
    assert_eq!(on_both(&mut log, &mut nodes, &format!("eval {script} 0")), "*[:150 :1]");
    let pops = [1, 100, 1, 600, 200, 100, 2000].map(|count| format!("spop t {count}"));
    let popped = on_both(&mut log, &mut nodes, &pops.join("; ")).replace(['*', '[', ']', ';'], " ");
    let distinct: BTreeSet<&str> = popped.split_whitespace().collect();
    assert_eq!((popped.split_whitespace().count(), distinct.len()), (2000, 2000));
}

/// A scan that has deleted most members leaves the others in a narrow range of positions.
#[test]
fn a_pop_finds_members_behind_a_gap() {
    testing::needs!("redis-server");
    let (mut log, [mut redis]) = Log::upgraded();
    let script = "local~c=0~for~i=1,29~do~local~page=redis.call('sscan','t',c,'count',1000)~c=page[1]~\
        redis.call('srem','t',unpack(page[2]))~end~redis.call('sadd','t',unpack(ARGV))~\
        return~{#redis.call('spop','t',100),redis.call('scard','t')}";
    let more: String = (0..30).map(|member| format!(" {member}")).collect();
    let reply =
        log.write(&mut redis, 0, &format!("eval {} 0; eval {script} 0{more}", large_set(30)));
    assert_eq!(reply, "nil; *[:100 :930]");
}

#[test]
fn a_script_that_declares_no_writes_may_use_commands_that_differ_between_nodes() {
    testing::needs!("redis-server");
    const BODY: &str = "return~redis.call('memory','usage','k')>0";
    let (mut log, mut nodes) = unlike_nodes("redis.call('set','k','v')");
    let mut both = |commands: &str| on_both(&mut log, &mut nodes, commands);
    assert!(both(&format!("eval {BODY} 0")).contains("Declare the flag no-writes"));
    both(&format!("evalsha {} 0", "0".repeat(40)));
    let script = format!("#!lua~flags=no-writes\n{BODY}");
    let digest = both(&format!("script load {script}")).to_uppercase();
    let library = |flags| {
        format!(
            "function load replace #!lua~name=l\nredis.register_function{{function_name='f',\
            callback=function()~{BODY}~end,flags={{{flags}}}}}"
        )
    };
    let calls = format!("eval {script} 0; evalsha {digest} 0; fcall f 0");
    assert_eq!(both(&format!("{}; {calls}", library("'no-writes'"))), "l; :1; :1; :1");
    let mut snapshot = nodes[0].snapshot();
    nodes[1].restore(&mut *snapshot).unwrap();
    let mut both = |commands: &str| on_both(&mut log, &mut nodes, commands);
    assert_eq!(both(&calls), ":1; :1; :1");
    assert!(both(&format!("{}; fcall f 0", library(""))).contains("not supported"));
    for write in ["'del','k'", "'spop','s'", "'publish','c','m'"] {
        assert!(
            both(&format!("eval #!lua~flags=no-writes\nredis.call({write}) 0"))
                .contains("read-only")
        );
    }
}

#[test]
fn scripts_of_eval_are_dropped_if_the_server_alone_would_drop_them() {
    testing::needs!("redis-server");
    let (mut log, mut nodes) = unlike_nodes("return");
    let drops = log.say(&mut nodes[0], 0, "info stats", true).contains("evicted_scripts");
    let [pinned, used, unused] = ["pinned", "used", "unused"].map(|name| {
        let script = format!("return~redis.sha1hex(ARGV[1])--{name}");
        on_both(&mut log, &mut nodes, &format!("eval {script} 0 {script}"))
    });
    on_both(&mut log, &mut nodes, "script load return~redis.sha1hex(ARGV[1])--pinned");
    for round in 0..12 {
        let scripts: String =
            (0..100).map(|one| format!("eval return~{round}.{one} 0; ")).collect();
        on_both(&mut log, &mut nodes, &format!("{scripts}evalsha {used} 0 x"));
        if round == 7 {
            let mut snapshot = nodes[0].snapshot();
            nodes[1].restore(&mut *snapshot).unwrap();
        }
    }
    let exist = on_both(&mut log, &mut nodes, &format!("script exists {pinned} {used} {unused}"));
    assert_eq!(exist, format!("*[:1 :1 :{}]", u8::from(!drops)));
    assert_eq!(state_hash(&nodes[0]), state_hash(&nodes[1]));
}
