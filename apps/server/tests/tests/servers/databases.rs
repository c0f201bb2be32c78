//! The SQL and directory servers.

use super::DEFAULT;
use crate::load::Client;
use crate::site::Server;

pub(crate) static MARIADB: Server = Server {
    packages: &["mariadb-server", "mariadb-client"],
    prepare: "mariadb-install-db --no-defaults --datadir=@DATA --auth-root-authentication-method=normal \
              --innodb-log-file-size=8M --skip-test-db",
    command: "mariadbd --no-defaults --datadir=@DATA --socket=@DATA/socket --bind-address=127.0.0.1 \
              --port=@PORT --skip-name-resolve --innodb-log-file-size=8M --innodb-buffer-pool-size=32M",
    setup: "mariadb --no-defaults -h 127.0.0.1 -P @PORT -u root -e 'create database test;
            create table test.notes (client int, note text); create table test.total (n int) select 0 as n'",
    clients: &[mariadb, mariadb, |client| {
        let script = "mariadb-slap --no-defaults -h 127.0.0.1 -P @PORT -u root --auto-generate-sql \
                      --auto-generate-sql-write-number=10 --concurrency=3 --number-of-queries=30";
        client.repeat_script(script, "Number of clients running queries: 3");
    }],
    ..DEFAULT
};

fn mariadb(client: &Client) {
    sql(
        client,
        "mariadb --no-defaults -h 127.0.0.1 -P @PORT -u root --skip-reconnect -nN test",
        "concat(uuid(), rand(), sysdate(6))",
        "show global status; show engine innodb status; show processlist; select sleep(0.01);",
    );
}

pub(crate) static POSTGRESQL: Server = Server {
    packages: &["postgresql"],
    prepare: "@PG/initdb --no-sync --no-locale --auth=trust --username=test --wal-segsize=1 .",
    command: "@PG/postgres -D . -h 127.0.0.1 -p @PORT -k @DATA -c shared_buffers=16MB",
    setup: "psql -Xq -h 127.0.0.1 -p @PORT -U test postgres -c 'create table if not exists notes (client int, note text);
            create table if not exists total as select 0 as n'
            psql -Xq -h 127.0.0.1 -p @PORT -U test postgres -c 'select count(*) from pg_timezone_names'
            pgbench -iq -h 127.0.0.1 -p @PORT -U test postgres",
    clients: &[postgresql, postgresql, |client| {
        let script = "pgbench -n -c 3 -t 5 -h 127.0.0.1 -p @PORT -U test postgres";
        client.repeat_script(script, "actually processed: 15/15");
    }],
    ..DEFAULT
};

fn postgresql(client: &Client) {
    sql(
        client,
        "psql -XqAt -v ON_ERROR_STOP=1 -h 127.0.0.1 -p @PORT -U test postgres",
        "concat(gen_random_uuid(), random(), clock_timestamp(), pg_backend_pid())",
        "select * from pg_stat_activity; explain analyze select * from notes; vacuum notes; select pg_sleep(0.01);",
    );
}

/// `program` exits after any error. All clients update one row, so they wait for each other's locks.
fn sql(client: &Client, program: &str, note: &str, statistics: &str) {
    let (mut server, me) = (client.through(program), client.number);
    client.repeat(|round| {
        let count = server.ask(format!(
            "begin; update total set n = n + 1; insert into notes values ({me}, {note}); commit;\n\
             select count(distinct note) from notes where client = {me};\n"
        ));
        assert_eq!(count, round.to_string());
        assert_eq!(server.ask("select n - (select count(*) from notes) from total;\n"), "0");
        server.send(format!("{statistics} select 'end';\n"));
        assert!(!server.lines_until("end").is_empty());
    });
}

pub(crate) static OPENLDAP: Server = Server {
    packages: &["slapd", "ldap-utils"],
    files: &[(
        "slapd.conf",
        "include /etc/ldap/schema/core.schema\nmodulepath /usr/lib/ldap\nmoduleload back_mdb\n\
         database mdb\nsuffix o=test\nrootdn cn=admin,o=test\nrootpw test\ndirectory @DATA\n\
         maxsize 67108864\ndatabase monitor\n",
    )],
    command: "slapd -d 0 -f slapd.conf -h ldap://127.0.0.1:@PORT",
    setup: "printf 'dn: o=test\\nobjectClass: organization\\n' |
            ldapadd -x -H ldap://127.0.0.1:@PORT -D cn=admin,o=test -w test",
    clients: &[openldap, openldap, |client| {
        let script = "login='-x -H ldap://127.0.0.1:@PORT -D cn=admin,o=test -w test'
            printf 'dn: cn=p%s,o=test\\nobjectClass: person\\nsn: p\\n' $ROUND | ldapadd $login
            ldappasswd $login cn=p$ROUND,o=test
            ldapsearch $login -b cn=Monitor +
            ldapsearch $login -b cn=p$ROUND,o=test '*' +";
        client.repeat_script(script, "entryUUID");
    }],
    ..DEFAULT
};

/// `ldapadd` exits after any error, such as an entry that was added twice.
fn openldap(client: &Client) {
    let program = "stdbuf -oL ldapadd -x -H ldap://127.0.0.1:@PORT -D cn=admin,o=test -w test";
    let mut server = client.through(program);
    client.repeat(|round| {
        let name = format!("cn=c{}r{round},o=test", client.number);
        let reply = server.ask(format!("dn: {name}\nobjectClass: person\nsn: {round}\n\n"));
        assert_eq!(reply, format!("adding new entry \"{name}\""));
        assert_eq!(server.line(), "");
    });
}
