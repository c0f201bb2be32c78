//! Commands whose result would depend on a server's own randomness or timers.

use crate::commands::Draw;
use crate::replicas::Log;
use crate::servers::Plain;

const LEXICAL: &str = "zremrangebylex z [m% (m%|zremrangebylex z (m% +|zremrangebylex z - [m%|zrangestore d z [m% + bylex|\
    zrangestore d z [m% (m% BYLEX REV limit # #|zrangestore d z - [m% bylex limit # -1|zrangestore z z [m% + bylex\0x|\
    zremrangebylex z m% +|zrangestore d z - + bylex withscores|zrangestore d z - + bylex rev rev|zrangestore d z 1 #|\
    zremrangebylex text - +|zrangestore d missing - + bylex";
const LEXICAL_READS: &str = "zlexcount z [m% +|zlexcount z (m% [m%|zrangebylex z [m% +|zrangebylex z - (m% limit # %|\
    zrevrangebylex z [m% -|zrevrangebylex z + [m% limit # #|zrange z [m% [m% bylex|zrange z (m% - rev bylex limit 0 #|\
    zrangebylex z - + rev|zrangebylex z - + limit 1|zrangebylex z + -";

/// A plain server that keeps the set as a listpack is the reference: earlier releases gave its results for small sets.
#[test]
fn m1_lexical_ranges_over_unequal_scores_do_not_depend_on_the_skip_list() {
    for mut draw in Draw::seeds() {
        let (plain, (mut log, [mut redis])) = (Plain::start(), Log::begin());
        let mut reference = plain.client();
        reference.ask("config set zset-max-listpack-entries 10000; set text x");
        log.write(&mut redis, 0, "config set zset-max-listpack-entries 1; set text x");
        for round in 0..300 {
            // Scores that are equal, unrelated to the members' order, or nearly in that order.
            let (len, kind) = (if round % 50 == 1 { 700 } else { 40 }, round % 3);
            let members = (0..len).map(|_| {
                let member = 100 + draw.below(len.max(200));
                format!(" {} m{member}", [0, draw.below(50), member + draw.below(30)][kind])
            });
            let fill = format!("del z; zadd z{}", members.collect::<String>());
            let (direct, in_script) =
                (draw.command(LEXICAL), draw.command(&format!("{LEXICAL}|{LEXICAL_READS}")));
            let commands = format!(
                "{fill}; eval return~redis.pcall(unpack(ARGV)) 0 {in_script}; {direct}; zrange z 0 -1; zrange d 0 -1 withscores"
            );
            assert_eq!(
                log.write(&mut redis, 0, &commands),
                reference.ask(&commands),
                "{in_script}; {direct}"
            );
        }
    }
}

#[test]
fn a_lexical_removal_keeps_the_name_of_its_event() {
    let (mut log, [mut redis]) = Log::begin();
    log.write(&mut redis, 0, "zadd z 1 b 2 a 3 c; config set notify-keyspace-events Kz");
    log.write(&mut redis, 2, "subscribe __keyspace@0__:z");
    assert_eq!(
        log.write(&mut redis, 0, "zremrangebylex z - [b"),
        ":2; [2]: *[message __keyspace@0__:z zremrangebylex]"
    );
}
