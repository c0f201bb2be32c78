//! A proxy that runs while its cluster gets rules 3.

use crate::support::{Running, SharedRedis, eventually};

#[test]
fn a_proxy_notices_an_upgrade_although_a_password_denies_its_poll() {
    testing::needs!("redis-server");
    let (redis, server) = SharedRedis::serve();
    let early = Running::before(&server);
    assert!(early.client().ask("set k v; acl whoami").contains("hovercraft-ctl upgrade"));
    redis.lock().upgrade();
    // The first proxy polls the rules once per second, so its next poll comes after this.
    let late = Running::before(&server);
    late.client().until("config set requirepass secret", "+OK");
    // When it learns of the password, it closes the clients that it has admitted without a login.
    let ask = |command| {
        let mut replies = (0..2).map(|_| early.client().ask(command));
        replies.find(|reply| reply != "closed").unwrap()
    };
    assert!(ask("get k").starts_with("-NOAUTH"));
    eventually(|| (early.client().ask("auth secret; get k") == "+OK; v").then_some(()));
    assert!(ask("client list").starts_with("-NOAUTH"));
}
