//! Caches, queues and the virus scanner.

use super::{DEFAULT, value};
use crate::load::{Client, Connection};
use crate::site::Server;

pub(crate) static MEMCACHED: Server = Server {
    packages: &["memcached", "libmemcached-tools"],
    command: "memcached -l 127.0.0.1 -p @PORT -t 4",
    clients: &[memcached, memcached, |client| {
        client.repeat_script("memcslap -s 127.0.0.1:@PORT -t set -c 2 -e 20", "  40 keys by");
    }],
    ..DEFAULT
};

fn memcached(client: &Client) {
    let (mut server, me) = (client.connect(), client.number);
    assert_eq!(server.ask(format!("set n{me} 0 0 1\r\n0\r\n")), "STORED");
    client.repeat(|round| {
        let value = value(round);
        assert_eq!(server.ask(format!("incr n{me} 1\r\n")), round.to_string());
        assert_eq!(server.ask(format!("set v{me} 0 0 {}\r\n{value}\r\n", value.len())), "STORED");
        assert!(server.ask(format!("gets v{me}\r\n")).starts_with("VALUE"));
        assert!(server.lines_until("END") == [value], "wrong value in round {round}");
        assert_eq!(server.ask(format!("set e{round} 0 1 1\r\nx\r\n")), "STORED");
        for group in ["", " items", " conns"] {
            server.send(format!("stats{group}\r\n"));
            assert!(server.lines_until("END").iter().all(|line| line.starts_with("STAT")));
        }
    });
}

pub(crate) static REDIS: Server = Server {
    packages: &["redis-server", "redis-tools"],
    command: "redis-server --bind 127.0.0.1 --port @PORT",
    check: "before",
    clients: &[redis, redis, |client| {
        let script = "redis-benchmark -p @PORT -c 4 -n 40 -r 1000 -t set,get,sadd,spop --csv";
        client.repeat_script(script, "\"SPOP\"");
    }],
    ..DEFAULT
};

/// Reads the body of a reply whose first line ends with its length.
fn body(server: &mut Connection, head: &str) -> String {
    let length = head.rsplit(['$', ' ']).next().unwrap().parse();
    let body = server.text(length.unwrap_or_else(|_| panic!("unexpected reply {head}")));
    assert_eq!(server.line(), "");
    body
}

fn redis(client: &Client) {
    let (mut server, mut subscriber, me) = (client.connect(), client.connect(), client.number);
    subscriber.send(format!("subscribe c{me}\r\n"));
    subscriber.lines_until(":1");
    client.repeat(|round| {
        let value = value(round);
        assert_eq!(server.ask(format!("incr n{me}\r\n")), format!(":{round}"));
        let publish =
            format!("*3\r\n$7\r\npublish\r\n$2\r\nc{me}\r\n${}\r\n{value}\r\n", value.len());
        assert_eq!(server.ask(publish), ":1");
        assert_eq!(subscriber.lines_until(&value).len(), 6);
        assert_eq!(server.ask(format!("set e{round} x px 50\r\n")), "+OK");
        let address = "eval \"return tostring({})\" 0";
        for request in ["randomkey", "info everything", "client list", "acl genpass", address] {
            let head = server.ask(format!("{request}\r\n"));
            assert!(!body(&mut server, &head).is_empty());
        }
        assert_eq!(server.ask("blpop nothing 0.005\r\n"), "*-1");
    });
}

pub(crate) static BEANSTALKD: Server = Server {
    packages: &["beanstalkd"],
    command: "beanstalkd -l 127.0.0.1 -p @PORT -b . -z 400000",
    clients: &[beanstalkd, beanstalkd, beanstalkd],
    ..DEFAULT
};

fn beanstalkd(client: &Client) {
    let (mut producer, mut worker, me) = (client.connect(), client.connect(), client.number);
    assert_eq!(producer.ask(format!("use t{me}\r\n")), format!("USING t{me}"));
    assert_eq!(worker.ask(format!("watch t{me}\r\n")), "WATCHING 2");
    client.repeat(|round| {
        let (value, delay) = (value(round), u8::from(round % 32 == 3));
        worker.send("reserve\r\n");
        let inserted = producer.ask(format!("put 1 {delay} 600 {}\r\n{value}\r\n", value.len()));
        let job = inserted.strip_prefix("INSERTED ").unwrap();
        let head = worker.line();
        assert!(body(&mut worker, &head) == value, "wrong job in round {round}");
        let head = worker.ask("stats\r\n");
        assert!(body(&mut worker, &head).contains("rusage-utime"));
        assert_eq!(worker.ask(format!("delete {job}\r\n")), "DELETED");
    });
}

pub(crate) static MOSQUITTO: Server = Server {
    packages: &["mosquitto", "mosquitto-clients"],
    files: &[(
        "mosquitto.conf",
        "listener @PORT 127.0.0.1\nallow_anonymous true\nsys_interval 1\n",
    )],
    command: "mosquitto -c mosquitto.conf",
    setup: "mosquitto_pub -h 127.0.0.1 -p @PORT -q 1 -r -t numbers -m retained",
    clients: &[mosquitto, |client| {
        let script = "mosquitto_sub -h 127.0.0.1 -p @PORT -V 5 -v -t '$SYS/#' -C 10";
        client.repeat_script(script, "$SYS/broker/");
    }],
    ..DEFAULT
};

/// A subscriber that reconnected would get the retained message again. A publisher that did would leave its will.
fn mosquitto(client: &Client) {
    let options = "-h 127.0.0.1 -p @PORT -q 2 -t numbers";
    let mut subscriber = client.through(&format!("mosquitto_sub {options}"));
    assert_eq!(subscriber.line(), "retained");
    let will = "--will-topic numbers --will-payload disconnected";
    let mut publisher = client.through(&format!("mosquitto_pub {options} {will} -l"));
    client.repeat(|round| {
        publisher.send(format!("{round}\n"));
        assert_eq!(subscriber.line(), round.to_string());
    });
}

pub(crate) static CLAMAV: Server = Server {
    packages: &["clamav-daemon", "clamdscan"],
    files: &[
        // One signature, for the word "unwanted".
        ("test.ndb", "Test.Word:0:*:756e77616e746564\n"),
        (
            "clamd.conf",
            "Foreground yes\nTCPAddr 127.0.0.1\nTCPSocket @PORT\nDatabaseDirectory @DATA\n",
        ),
    ],
    command: "clamd -c clamd.conf",
    clients: &[clamav, clamav, |client| {
        let script = "printf 'TCPAddr 127.0.0.1\\nTCPSocket @PORT\\n' >client.conf
                      echo an unwanted file | clamdscan -c client.conf - || [ $? = 1 ]";
        client.repeat_script(script, "Test.Word.UNOFFICIAL FOUND");
    }],
    ..DEFAULT
};

fn clamav(client: &Client) {
    let mut server = client.connect();
    server.send("nIDSESSION\n");
    client.repeat(|round| {
        let (word, verdict) =
            if round % 3 == 0 { ("unwanted", "Test.Word.UNOFFICIAL FOUND") } else { ("", "OK") };
        let file = value(round) + word;
        let length = u32::try_from(file.len()).unwrap().to_be_bytes();
        let reply = server.ask([b"nINSTREAM\n", &length[..], file.as_bytes(), &[0; 4]].concat());
        assert_eq!(reply, format!("{}: stream: {verdict}", 2 * round - 1));
        assert!(server.ask("nSTATS\n").contains("POOLS"));
        server.lines_until("END");
    });
}
