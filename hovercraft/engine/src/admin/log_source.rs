//! A member as the source of a log stream.

use std::io;
use std::sync::OnceLock;

use hovercraft::snapshot::Taken;
use hovercraft::wire::ClusterKeys;
use hovercraft_config::Mode;
use hovercraft_health::observer::Position;

use crate::control_plane::handle::Handle;
use crate::data_path::questions::NetworkQuestion;
use crate::shipping::Source;
use crate::shipping::tap::Tap;

pub(crate) struct MemberSource {
    handle: Handle,
    /// It never changes after the node has joined.
    cluster_id: OnceLock<u64>,
}

impl MemberSource {
    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle, cluster_id: OnceLock::new() }
    }

    fn cluster_id(&self) -> Result<u64, String> {
        if let Some(&known) = self.cluster_id.get() {
            return Ok(known);
        }
        match self.handle.view().map_err(|error| error.to_string())?.status.cluster_id {
            0 => Err("this node has not joined a cluster yet".to_owned()),
            id => Ok(*self.cluster_id.get_or_init(|| id)),
        }
    }
}

impl Source for MemberSource {
    fn position(&self) -> Result<Position, String> {
        if self.handle.plan().group.mode == Mode::Unreplicated {
            return Err("mode unreplicated has no log, so it has no observers".to_owned());
        }
        let mut position =
            Position::of_member(&self.handle.vitals()).map_err(|fault| fault.to_string())?;
        position.cluster_id = self.cluster_id()?;
        Ok(position)
    }

    fn replay_floor(&self) -> Result<u64, String> {
        Ok(self.handle.view().map_err(|error| error.to_string())?.replay_floor.to_wire())
    }

    fn set_tap(&self, tap: Tap) -> Result<u64, String> {
        let replaced = self.handle.ask_network(|to| NetworkQuestion::Tap(Box::new(tap), to));
        replaced.map(|(_, applied)| applied).map_err(|error| error.to_string())
    }

    fn snapshot(&self, send: &mut dyn FnMut(&mut Taken) -> io::Result<()>) -> io::Result<()> {
        // A slow transfer must not keep operators from saving a backup, so the lock is released first.
        let mut taken = self.handle.snapshot(false).map_err(io::Error::other)?.taken;
        send(&mut taken)
    }

    fn cluster_keys(&self) -> Option<ClusterKeys> {
        self.handle.keys_in_force()
    }
}
