//! Commands drawn from a seed.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Those whose replies any Redis gives alike. `@` is one of a few keys, `#` a small number, `%` a larger one.
pub(crate) const PLAIN: &str = "set k@ %|get k@|incrby k@ #|append k@ x|del k@ l@|mget k@ l@|setnx k@ #|rename k@ k@|copy l@ l@ replace|move k@ @|\
    lpush l@ % %|rpop l@|lrange l@ 0 -1|lmove l@ l@ left right|lpush k@ x|zadd z@ # m%|zpopmin z@|zrange z@ 0 3 withscores|hset h@ f% #|\
    hget h@ f%|hdel h@ f%|sadd s@ m% m% m% m% m% m% m% m%|sadd s@ % %|srem s@ m%|smove s@ s@ m%|scard s@|sunionstore s@ s@ s@|select @|select 99|\
    swapdb @ @|dbsize|pfadd p@ %|pfcount p@|get|nonsense #|object nonsense|ping|watch k@ l@|unwatch|publish c@ %|sort l@ desc|\
    eval return~redis.call('incr',KEYS[1]) 1 k@|eval_ro return~redis.call('llen',KEYS[1]) 1 l@";

/// Those that depend on time, chance or the order of a table, or wait.
pub(crate) const UNSTEADY: &str = "set k@ % px %|pexpire s@ %0|pexpire l@ %|persist k@|getex k@ px %|set k@ x pxat 5|pttl k@|spop s@|spop s@ #|\
    xadd x@ maxlen 9 * f %|xgroup create x@ g 0|xreadgroup group g c@ count 1 block % streams x@ >|xread block % streams x@ $|blpop q@ q@ 0.%|\
    blmove q@ l@ left left 0|rpush q@ %|bzpopmax z@ 0.0#|subscribe c@|psubscribe __key*|punsubscribe|config set notify-keyspace-events KEA|\
    config set hash-max-listpack-entries #|sort s@ by nosort store l@|sort s@ by w* alpha store l@|script load return~1|script flush|\
    evalsha e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0|eval return~redis.call('set','k@',math.random(1000)) 0|\
    eval redis.call('set','k@',1,'px',%)~redis.call('swapdb',0,1) 0|!time|!randomkey|!keys *|!scan 0|!smembers s@|!sunion s@ s@|!sscan s@ 0|\
    !spop s@ #|!srandmember s@ -#|!hgetall h@|!hvals h@|!hscan h@ 0|!hrandfield h@ # withvalues|!zrandmember z@ # withscores|!zscan z@ 0|\
    !info|!dump s@|!object encoding h@|!publish c@ x|!xinfo stream x@ full|!sort s@ by nosort|!sort s@ by nosort alpha";

/// Keeps what the command behind `!` answers.
const STORING: &str = "eval redis.call('set','said',cjson.encode(redis.pcall(unpack(ARGV))))~return~redis.call('get','said') 0 ";

pub(crate) struct Draw(StdRng);

impl Draw {
    /// More of them in a long run.
    pub(crate) fn seeds() -> impl Iterator<Item = Self> {
        let count = if std::env::var("HOVERCRAFT_TESTS").as_deref() == Ok("long") { 12 } else { 1 };
        (0..count)
            .inspect(|seed| println!("seed {seed}"))
            .map(|seed| Self(StdRng::seed_from_u64(seed)))
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0.random_range(0..bound)
    }

    pub(crate) fn command(&mut self, all: &str) -> String {
        let shape = all.split('|').nth(self.below(all.split('|').count())).unwrap();
        let filled = shape.chars().map(|letter| match letter {
            '@' => self.below(2).to_string(),
            '#' => self.below(6).to_string(),
            '%' => (1 + self.below(300)).to_string(),
            '!' => STORING.to_owned(),
            letter => letter.to_string(),
        });
        filled.collect()
    }
}
