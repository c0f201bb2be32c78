//! Acceptance tests of the `server` service, with unmodified servers from Debian's packages.
//!
//! Each description in [`servers`] runs at three levels. `plain` checks the description against the server alone.
//! `runtime` compares three instances of the runtime. `cluster` uses real nodes and proxies.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod cluster;
mod defaults;
mod limits;
mod linux;
mod load;
mod page;
mod postgresql_suite;
mod runtime;
mod servers;
mod site;
mod slow_entries;

macro_rules! levels {
    ($($name:ident: $server:ident),*) => {$(
        mod $name {
            use crate::servers::$server;

            #[test]
            fn plain() {
                crate::site::with(&$server, crate::site::serves_alone);
            }

            #[test]
            fn runtime() {
                crate::site::with(&$server, crate::runtime::instances_stay_equal);
            }

            #[test]
            fn cluster() {
                crate::site::with(&$server, crate::cluster::survives_the_loss_of_each_node);
            }
        }
    )*};
}

levels!(memcached: MEMCACHED, redis: REDIS);

/// These run with `deploy/test.sh --long`.
mod more_servers {
    levels!(
        beanstalkd: BEANSTALKD, mosquitto: MOSQUITTO, nginx: NGINX, openldap: OPENLDAP, clamav: CLAMAV,
        mariadb: MARIADB, postgresql: POSTGRESQL, python: PYTHON, nodejs: NODEJS, java: JAVA, go: GO,
        gunicorn: GUNICORN, apache: APACHE
    );

    #[test]
    fn gunicorn_keeps_its_worker() {
        crate::site::with(&crate::servers::GUNICORN, crate::defaults::gunicorn_keeps_its_worker);
    }

    #[test]
    fn apache_serves_the_default_site() {
        crate::site::with(&crate::servers::APACHE, crate::defaults::apache_serves_the_default_site);
    }
}

#[test]
fn redis_survives_a_restart_of_all_nodes_and_is_restored_from_a_backup() {
    site::with(&servers::REDIS, cluster::redis_is_durable);
}
