//! docs/operations/security.md.

use super::*;

#[test]
fn keys_are_added_revoked_and_rotated_and_curl_gets_a_certificate() {
    testing::needs!("curl", "openssl");
    let Some(machines) = Machines::serving() else { return };
    let page = page("security");
    replace_a_client_key(&machines, &page);
    rotate_the_cluster_key(&machines, &page);
    install_certificates(&machines, &page);
    machines.assert_greeting();
    page.assert_covered();
}

fn replace_a_client_key(machines: &Machines, page: &Page) {
    let section = "Giving each application its own key";
    machines.follow(1, page.commands(section, 0)).prints("last used").prints("shop ");
    machines.kvctl("del greeting");
    let write = page.commands(section, 1);
    machines.follow(1, write);
    machines.assert_greeting();

    machines.follow(1, page.commands("Rotating or revoking a client key", 0));
    let impatient = substitute(write, "kvctl", "kvctl --timeout 500ms");
    machines.attempt(1, &impatient).exits(3);
    machines.follow(1, &substitute(write, "shop.key", "shop-2.key"));
    wait_until("a refused request in the metrics", || {
        let metrics = machines.follow(CLIENT, "curl -s http://10.0.0.1:9000/metrics").stdout;
        let mut refused =
            metrics.lines().filter(|it| it.starts_with("hovercraft_packets_refused_total"));
        refused.any(|line| !line.ends_with(" 0"))
    });
}

fn rotate_the_cluster_key(machines: &Machines, page: &Page) {
    const KEY: &str = "/etc/hovercraft/cluster.key";
    let section = "Rotating the cluster key";
    let old_key = machines.read(1, KEY);
    machines.follow(1, page.commands(section, 0)).says("accept only key");
    assert_ne!(machines.read(1, KEY), old_key);
    let retired = machines.follow(1, &format!("sudo cat {KEY}.retired-*"));
    assert_eq!(retired.stdout, old_key);
    let outdated = || machines.healthy().stdout;
    wait_until("the note on old key files", || outdated().contains("outdated on nodes 2, 3"));

    machines.copy(1, KEY, &[2, 3]);
    for id in [2, 3] {
        machines.follow(id, page.commands(section, 1));
    }
    wait_until("the end of that note", || !outdated().contains("outdated"));
}

fn install_certificates(machines: &Machines, page: &Page) {
    let section = "Installing a certificate for browsers and curl";
    let create = page.commands(section, 0);
    for id in MEMBERS {
        machines.edit(id, "  groups:", &format!("{}  groups:", page.settings(section, 0)));
        let own = substitute(create, "10.0.0.1", &format!("10.0.0.{id}"));
        machines.follow(id, &substitute(&own, "tls/1", &format!("tls/{id}")));
    }
    machines.restart_members();
    // The earlier block has changed the directory.
    let log_in = format!("cd /etc/hovercraft\n{}", page.commands(section, 1));
    assert_eq!(machines.follow(1, &log_in).json()["id"], 1);
    let wrong_password = substitute(&log_in, "me:", "me:wrong");
    machines.attempt(1, &substitute(&wrong_password, "curl", "curl --fail")).warns("401");

    machines.follow(1, &format!("sudo rm -r /etc/hovercraft/tls\n{create}"));
    machines.ctl("reload");
    wait_until("the renewed certificate", || machines.attempt(1, &log_in).is_success());
}
