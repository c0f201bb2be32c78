//! The checks of `/readyz` and `health`, with their rows in docs/reference/health.md.
//!
//! Scripts depend on the names, so a released name stays. A test keeps the page equal to this table.

/// What a check is about.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Scope {
    Member,
    /// Also a problem of a member that still serves and counts towards a majority.
    Cluster,
}

/// The documentation of a check, in Markdown.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Row {
    pub check: Check,
    pub scope: Scope,
    pub cause: &'static str,
    pub remedy: &'static str,
}

macro_rules! checks {
    ($($scope:ident { $($check:ident = $name:literal { cause: $cause:literal, remedy: $remedy:literal, })* })*) => {
        /// A check. Its variant is named as in the output.
        #[derive(Clone, Copy, Debug, Eq, PartialEq)]
        #[non_exhaustive]
        pub enum Check {
            $($($check,)*)*
            /// A check of a later release.
            Unknown,
        }

        pub const ROWS: &[Row] =
            &[$($(Row { check: Check::$check, scope: Scope::$scope, cause: $cause, remedy: $remedy },)*)*];

        impl Check {
            pub fn name(self) -> &'static str {
                match self {
                    $($(Self::$check => $name,)*)*
                    Self::Unknown => "unknown",
                }
            }
        }
    };
}

impl Check {
    /// The check that a node reports under this name.
    pub fn named(name: &str) -> Self {
        ROWS.iter().map(|row| row.check).find(|it| it.name() == name).unwrap_or(Self::Unknown)
    }

    pub(crate) fn scope(self) -> Scope {
        ROWS.iter().find(|row| row.check == self).map_or(Scope::Member, |row| row.scope)
    }
}

checks! {
    Member {
        Answers = "answers" {
            cause: "The node's admin address does not answer. The node is stopped or cut off, or its machine is lost.",
            remedy: "Start the node, or [replace it](../operations/operating.md#replacing-a-broken-node).",
        }
        Status = "status" {
            cause: "The node answers `/livez`, but not `/status`. Its threads are stuck, or long TCP packets from it \
                are lost.",
            remedy: "If the leader counts the node, check the path's MTU. Otherwise read its log, and restart it.",
        }
        NetworkThread = "network-thread" {
            cause: "The network thread is stuck or has exited.",
            remedy: "Read the node's log. Restart the node while other nodes have the state.",
        }
        ApplicationThread = "application-thread" {
            cause: "The application thread is stuck or has exited, or the service is busy with one request.",
            remedy: "Read the node's log. Restart the node while other nodes have the state.",
        }
        InlineThread = "inline-thread" {
            cause: "The one thread of `threads: inline` is stuck or has exited.",
            remedy: "Read the node's log. Restart the node while other nodes have the state.",
        }
        Replay = "replay" {
            cause: "The node is starting, and may be replaying its log. The finding names the current entry.",
            remedy: "Wait. If it stays at one entry, [skip that \
                request](../operations/recovery.md#a-request-hangs-or-kills-the-service).",
        }
        Diverged = "diverged" {
            cause: "The node's state differs from the majority's, so it does not reply to clients.",
            remedy: "See [States differ](../operations/recovery.md#states-differ).",
        }
        RolledBack = "rolled-back" {
            cause: "The node lacks entries that it acknowledged, and does not vote.",
            remedy: "Wait for the leader to repair it. See [A disk went back in \
                time](data-directories.md#a-disk-went-back-in-time).",
        }
        History = "history" {
            cause: "The node has stopped because the leader's log contradicts its own.",
            remedy: "See [A disk went back in time](data-directories.md#a-disk-went-back-in-time).",
        }
        Replaced = "replaced" {
            cause: "The data directory belongs to an incarnation that was replaced.",
            remedy: "See [A volume was not mounted](data-directories.md#a-volume-was-not-mounted).",
        }
        OtherCluster = "other-cluster" {
            cause: "The node follows or leads one cluster, but [another one lists it as a \
                voter](membership.md#outdated-files).",
            remedy: "Stop the node if the other cluster has your data. Give it that cluster's cluster.ron and an [empty \
                directory](../operations/recovery.md#replace-one-nodes-directory). Otherwise stop the other cluster.",
        }
        Born = "born" {
            cause: "The node has not [bootstrapped](membership.md#bootstrapping-a-cluster) or joined a cluster yet.",
            remedy: "If the nodes had data on disk, mount their volumes. For a new cluster, start all members in the \
                file, and on disk run `hovercraft-ctl bootstrap`. Give them the same mode, and the same `--restore` file \
                or none. If the cluster already runs, [add the node](../operations/operating.md#adding-and-removing-nodes).",
        }
        Member = "member" {
            cause: "The node is not a voter. It restarted and is catching up, or it was removed.",
            remedy: "Wait after a restart. Stop a removed node, or restart it without its state and [add \
                it](../operations/operating.md#adding-and-removing-nodes).",
        }
        Life = "life" {
            cause: "The node lost its state, and its new incarnation is receiving the log.",
            remedy: "Wait.",
        }
        Leader = "leader" {
            cause: "The node knows no leader.",
            remedy: "See the [cluster checks](#cluster-checks). If the cluster has a leader, check the network between \
                it and this node.",
        }
        CaughtUp = "caught-up" {
            cause: "The node has not yet applied the entries that it knows to be committed.",
            remedy: "Wait. If it does not catch up, check its machine and its network.",
        }
        Lag = "lag" {
            cause: "The node is more than 10,000 entries behind the leader.",
            remedy: "Wait. If the lag persists, its machine or [network](../operations/networks.md) is slow.",
        }
        Counted = "counted" {
            cause: "The leader gets no durable acknowledgements from this voter. Its packets are lost, or its disk \
                hangs.",
            remedy: "Stop no other node. Check its disk, and the network between it and the leader in both directions.",
        }
        Progress = "progress" {
            cause: "For an election timeout, the node has lacked committed entries, or has committed nothing as the \
                leader.",
            remedy: "The same as for `counted`.",
        }
        Log = "log" {
            cause: "The log wraps around before the node has received its snapshot.",
            remedy: "Reduce the load, and restart no other node until it has caught up. Then raise \
                `resources.log_entries`.",
        }
        Link = "link" {
            cause: "The NIC's link is down, or the NIC was removed.",
            remedy: "Check the cable and the switch port.",
        }
        NicQueue = "nic-queue" {
            cause: "A NIC queue sends or receives nothing.",
            remedy: "Try the [setting](nics.md#when-a-nic-does-not-work) that the finding names.",
        }
        Route = "route" {
            cause: "A DPDK node has no route to a member or a switch, or had none to an admitted client within the \
                last 30 s. Or its gateway or a running member [does not answer \
                ARP](dpdk-networking.md#next-hops-that-do-not-answer).",
            remedy: "Correct [`dpdk.prefix` and `dpdk.gateway`](dpdk-networking.md#routes), and restart the node.",
        }
        DuplicateAddress = "duplicate-address" {
            cause: "Another host has claimed the address of a DPDK node within the last 30 s.",
            remedy: "Give that host [another address](dpdk-networking.md#duplicate-addresses).",
        }
        Neighbours = "neighbours" {
            cause: "The node's or the kernel's neighbour table has overflowed within the last 30 s.",
            remedy: "See [Large subnets](dpdk-networking.md#large-subnets).",
        }
        Multicast = "multicast" {
            cause: "Client multicast does not reach the node, or the node uses another multicast address than the \
                others.",
            remedy: "See [networks.md](../operations/networks.md).",
        }
        Mtu = "mtu" {
            cause: "Long packets from another node do not arrive, because a link has an MTU below 1,500 and drops \
                fragments. A saturated link can have the same effect. That node sends smaller packets meanwhile.",
            remedy: "Reduce the load of a saturated link. Otherwise raise the link's MTU, or [set \
                `mtu`](../operations/networks.md#set-the-mtu) in every cluster.ron.",
        }
        Key = "key" {
            cause: "The node uses another cluster key than the others.",
            remedy: "Finish `keys rotate`, or restart it with the others' key file. It may [need its old \
                key](manual-procedures.md#a-node-that-has-missed-a-rotation) as the second line. If the others have no \
                key, see [the first key](encryption.md#encrypting-a-running-cluster).",
        }
        Encryption = "encryption" {
            cause: "The node sends clear text to nodes that require encryption, or it requires encryption before the \
                others use it.",
            remedy: "Restart it with the [setting](encryption.md) that the finding names.",
        }
        HashKey = "hash-key" {
            cause: "The node lacks a cluster key, or has not caught up with a rotation.",
            remedy: "If `status` says that it lacks a key, add that as the second line of `key_file`, and run `reload`.",
        }
        Release = "release" {
            cause: "The node's release is too old for the rules that the cluster has enabled.",
            remedy: "[Upgrade it](../operations/upgrading.md) to the release of the other nodes.",
        }
        ServiceVersion = "service-version" {
            cause: "The node's program lacks the [version of the service](state-machines.md#versions) that is in \
                force.",
            remedy: "Start it with the program that the other members run.",
        }
        Service = "service" {
            cause: "The service panicked.",
            remedy: "Restart this node if the others serve. Otherwise [save the state \
                first](../operations/recovery.md#a-request-hangs-or-kills-the-service).",
        }
        Bodies = "bodies" {
            cause: "The log refers to a request body that no node has. Only a bug can cause this.",
            remedy: "Read the findings for the other nodes before you restart any node.",
        }
        Room = "room" {
            cause: "The node is [overloaded](congestion.md#overload), and refuses requests.",
            remedy: "Reduce the load, or make the service faster. Larger `resources` help only with bursts.",
        }
        Stays = "stays" {
            cause: "The node was asked to stop, and [waits until the cluster can spare \
                it](../operations/operating.md#restarting-nodes).",
            remedy: "Wait. A second signal stops it immediately.",
        }
    }
    Cluster {
        ClusterLeader = "leader" {
            cause: "The cluster has no leader, no member answers, or members refuse this program.",
            remedy: "Make sure that a majority of the voters is running, and that they can reach each other. Follow \
                `disk-speed` first, because a vote waits for a sync. Members that refuse this program may be \
                serving, so correct its cluster.ron and key first.",
        }
        Quorum = "quorum" {
            cause: "Fewer than a majority of the voters are running.",
            remedy: "Bring the voters back first. If you cannot, [recover from a lost \
                majority](../operations/recovery.md#recovering-from-a-lost-majority).",
        }
        Stall = "stall" {
            cause: "A majority is running, but the [probe](#progress) was not committed.",
            remedy: "Follow the other findings first. Check the voters' disks and the network between them. If only the \
                leader is at fault and there is another voter, run `transfer`.",
        }
        Paths = "paths" {
            cause: "Two followers [do not reach each other](#paths-between-followers), so an election may fail.",
            remedy: "Let UDP pass in both directions between their data addresses. Keep the leader running until then.",
        }
        MemberList = "member-list" {
            cause: "A member's cluster.ron lists no majority of the voters, so it could [bootstrap a second \
                cluster](membership.md#outdated-files).",
            remedy: "Write the current members into that file. The node needs no restart, unless its container mounts \
                that single file.",
        }
        Observer = "observer" {
            cause: "An observer has reported to a member that it is [stale](observers.md#status).",
            remedy: "Read the reason in the finding, and the observer's log. Stop and remove an observer that is no \
                longer needed.",
        }
        ObserverMissing = "observer-missing" {
            cause: "A [known observer](observers.md#the-record-of-observers) has not reported for 30 s. It is stopped \
                or cut off, or the members refuse its key.",
            remedy: "Start it, or give it the current cluster key. If it is no longer needed, run `observers remove`.",
        }
        ObserverDiverged = "observer-diverged" {
            cause: "An observer's state [differs from the members'](state-comparison.md#observers).",
            remedy: "Do not use its backups. Start it with the members' program and an empty data directory, and run \
                `compare`.",
        }
        Entry = "entry" {
            cause: "No majority serves, and the service has been executing one entry for over a second.",
            remedy: "Wait, [abort a server's entry](server-slow-entries.md), or [skip that \
                request](../operations/recovery.md#a-request-hangs-or-kills-the-service).",
        }
        Server = "server" {
            cause: "A [replicated server](server-operations.md#status) does not listen on all its ports. It is \
                starting, or keeps crashing.",
            remedy: "Wait if it is starting. Otherwise read its log in `server status`, correct the cause, and run \
                `server restart`.",
        }
        Capacity = "capacity" {
            cause: "The [key-value store](key-value-store.md) uses 80 % or more of its capacity in keys or in bytes. A \
                write that would exceed it fails with `store full`.",
            remedy: "Delete keys that are no longer needed, or move some to another cluster.",
        }
        Memory = "memory" {
            cause: "Redis data that cannot be evicted uses 80 % of [`maxmemory`](redis-memory.md) or more. Above 100 \
                %, commands that add data get `OOM`.",
            remedy: "Delete keys or drain queues, raise the limit, or choose a policy that evicts.",
        }
        Resident = "resident" {
            cause: "A node's Redis server occupies more than 32 MiB plus 1.5 times `maxmemory`, and its [accounted \
                data](redis-memory.md#what-the-limit-counts) does not explain that.",
            remedy: "[Upgrade to version 2](upgrade-notes.md#the-redis-memory-limit-after-an-upgrade) of the service. \
                To release fragmented memory, restart one node at a time.",
        }
        Import = "import" {
            cause: "An [import from another Redis](redis-import-export.md#while-the-cluster-follows) has failed, or \
                has made no progress for 15 s.",
            remedy: "Remove the cause and run `hovercraft-redis --follow` again, or end the import with \
                `--stop-following`. An incomplete copy needs `--allow-incomplete`.",
        }
        Proxy = "proxy" {
            cause: "A Redis proxy refuses all clients with `DENIED`, because the cluster has [lost its \
                users](redis-users.md#when-the-cluster-loses-its-users).",
            remedy: "[Replace the users](redis-users.md#regaining-access) through another proxy.",
        }
        Aggregator = "aggregator" {
            cause: "The leader replicates directly, because its [aggregator](switches.md#aggregator-failure) keeps \
                failing.",
            remedy: "Start the switch, or write its tables.",
        }
        Middlebox = "middlebox" {
            cause: "Clients report that they [bypass the middlebox](switches.md#middlebox-failure).",
            remedy: "Start the switch, or write its tables. Check that the network passes its packets.",
        }
        Address = "address" {
            cause: "A node ignores a member that sends from an unknown address.",
            remedy: "Stop the [copy](data-directories.md#a-copy-of-a-cluster). If the member has moved, run the \
                `members replace` command in the finding. Without a leader, update cluster.ron and restart the node \
                that ignores it.",
        }
        Certificate = "certificate" {
            cause: "A member's certificate of `admin_tls` is invalid, has expired, or expires soon.",
            remedy: "[Renew it](admin-tls.md#renewal).",
        }
        Number = "number" {
            cause: "Two nodes have the same ID. The finding names both addresses.",
            remedy: "Stop the node that was started last.",
        }
        Sessions = "sessions" {
            cause: "The session limit is reached, and new clients are refused.",
            remedy: "Close clients, or [raise](../operations/operating.md#changing-limits) `limits.sessions_max`.",
        }
        States = "states" {
            cause: "The members' snapshots differ at the same log index.",
            remedy: "See [States differ](../operations/recovery.md#states-differ).",
        }
        UndoneChange = "undone-change" {
            cause: "A member's snapshot does not cover an [undone change](state-machines.md#trials-of-changes) yet.",
            remedy: "Wait, and keep its program until then.",
        }
        SplitChange = "split-change" {
            cause: "A change of the service's version or settings took effect on only some members.",
            remedy: "Stop the minority, move its data directories aside, and start it with the majority's program.",
        }
        TimerPanic = "timer-panic" {
            cause: "A [timer](../guide/typed.md#set-a-timer) of a typed service has panicked in the last ten minutes.",
            remedy: "Make up for its work with a call, and correct its method in a new version.",
        }
        Unacknowledged = "unacknowledged-events" {
            cause: "A typed service's [unacknowledged events](typed-services.md#acknowledged-events) fill 80 % of their room.",
            remedy: "Check that their consumer runs, and that it acknowledges them.",
        }
        RestoreOrder = "restore-order" {
            cause: "The state of a [trial restore](snapshots.md#trial-restores) gave the same bytes in another order.",
            remedy: "Correct `restore`. If it is correct, sort the snapshot or declare it unordered.",
        }
        ReplayOrder = "replay-order" {
            cause: "A member's replay has reached the recorded bytes in another order.",
            remedy: "See [A replay that differs](../operations/recovery.md#a-replay-that-differs).",
        }
        Snapshot = "snapshot" {
            cause: "The service of a member or an observer cannot write or restore a snapshot.",
            remedy: "Keep all data directories, and restart no node in memory mode. Then [remove the \
                cause](snapshots.md#remedy).",
        }
        Cluster = "cluster" {
            cause: "The members belong to different clusters.",
            remedy: "Decide which cluster has your data, and stop the nodes of the other one. If the remaining nodes \
                serve, give each stopped node an [empty \
                directory](../operations/recovery.md#replace-one-nodes-directory).",
        }
        DiskRoom = "disk-room" {
            cause: "A member's disk is full, or has less than three times the space that its next snapshot and log \
                need.",
            remedy: "[Free space](storage.md#full-disks), but delete nothing in the data directory.",
        }
        DiskSpeed = "disk-speed" {
            cause: "Within a minute, five syncs each took a third of `timing.election_min`, or one took \
                `election_max`.",
            remedy: "Look for other writers on that disk. Give the data directory its own disk, or raise both election \
                timeouts.",
        }
        Change = "change" {
            cause: "A membership change is waiting.",
            remedy: "Start the node that the change concerns, or the missing voters.",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `REWRITE=1` regenerates the tables.
    #[test]
    fn the_page_lists_every_check() {
        const HEAD: &str = "| check | cause | remedy |\n|---|---|---|\n";
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/health.md");
        let page = std::fs::read_to_string(path).unwrap();
        let parts = Vec::from_iter(page.split(HEAD));
        assert_eq!(parts.len(), 3, "the page has one table for each scope");
        let mut right = parts[0].to_owned();
        for (scope, part) in [Scope::Member, Scope::Cluster].into_iter().zip(&parts[1..]) {
            right += HEAD;
            for Row { check, cause, remedy, .. } in ROWS.iter().filter(|it| it.scope == scope) {
                right += &format!("| `{}` | {cause} | {remedy} |\n", check.name());
            }
            right += &format!("\n{}", part.split_once("\n\n").unwrap().1);
        }
        if std::env::var_os("REWRITE").is_some() {
            std::fs::write(path, right).unwrap();
        } else {
            assert_eq!(page, right, "REWRITE=1 regenerates the tables");
        }
    }
}
