//! A proxy that runs while its cluster gets rules 3.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use hovercraft_client::test_server::TestServer;
use hovercraft_config::Mode;
use r2p2::service::{ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot};
use redis_service::Redis;

use crate::support::{Running, eventually};

/// A server that is upgraded before the first write after the flag was set.
struct Upgrading(Redis, Arc<AtomicBool>);

impl Service for Upgrading {
    fn execute(&mut self, context: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        if self.1.swap(false, Relaxed) {
            self.0.upgrade();
        }
        self.0.execute(context, request, reply)
    }

    fn query(
        &self,
        context: &Context,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        self.0.query(context, request, reply)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        self.0.snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.0.restore(snapshot)
    }
}

#[test]
fn a_proxy_notices_an_upgrade_although_a_password_denies_its_poll() {
    testing::needs!("redis-server");
    let upgrades = Arc::<AtomicBool>::default();
    let service = Upgrading(Redis::start().unwrap(), Arc::clone(&upgrades));
    let server = TestServer::start(Mode::Raft, Box::new(service), 4_096);
    let early = Running::before(&server);
    assert!(early.client().ask("set k v; acl whoami").contains("hovercraft-ctl upgrade"));
    upgrades.store(true, Relaxed);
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
