//! The results of `drain` in words.

use core::fmt::{self, Display, Formatter};

use super::{Approval, Evidence, Need, Refusal};
use crate::names;

fn name_successor(f: &mut Formatter<'_>, successor: Option<u8>) -> fmt::Result {
    successor.map_or(Ok(()), |id| write!(f, "node {id} leads now, "))
}

impl Display for Approval {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let caveat = match self.evidence {
            Evidence::Probe => "",
            Evidence::EarlierEntries => {
                ". A disk is full, so no probe was sent, and this rests on earlier entries"
            }
            Evidence::OwnReports => {
                ". The leader runs an earlier release, so this rests on the members' own reports"
            }
        };
        name_successor(f, self.successor)?;
        write!(
            f,
            "node {} is not the leader, and a majority of the voters is available without it: it may be stopped \
             now{caveat}",
            self.node
        )
    }
}

impl Display for Refusal {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreplicated => f.write_str(
                "in mode unreplicated no other node has the state, so a stop ends the service. Stop the node without \
                 `drain` if you accept that",
            ),
            Self::NoLeader => f.write_str("there is no leader. Run `hovercraft-ctl health`"),
            Self::NoSuchMember { node } => {
                write!(f, "--node {node}: no such member. Run `hovercraft-ctl members list`")
            }
            Self::Needed { node, successor, reason } => {
                name_successor(f, *successor)?;
                describe_need(f, reason, *node)?;
                write!(
                    f,
                    ". Keep node {node} running. First bring other members back (`hovercraft-ctl health`), or add and \
                     promote one"
                )
            }
            Self::TransferFailed(why) => f.write_str(why),
            Self::LeadsAgain { node } => write!(f, "node {node} is the leader again. Run `hovercraft-ctl health`"),
        }
    }
}

fn describe_need(f: &mut Formatter<'_>, need: &Need, node: u8) -> fmt::Result {
    match need {
        Need::TooFewServe { shortfall, unchecked } if unchecked.is_empty() => shortfall.fmt(f),
        Need::TooFewServe { shortfall, unchecked } => write!(
            f,
            "{shortfall}. The leader counts {}, but the admin port there does not respond, so the service cannot be \
             checked. Allow TCP from this host to that port",
            names(unchecked)
        ),
        Need::TooFewKnowLeader(shortfall) => {
            write!(f, "{shortfall}. A voter that knows no leader does not count")
        }
        Need::Unmeasured(error) => error.fmt(f),
        Need::Uncounted(voters) => write!(
            f,
            "no majority counts without node {node}: the leader has no recent, durable acknowledgement from {}. Its \
             packets may be lost, or its disk may hang or be full",
            names(voters)
        ),
        Need::ServiceLags => {
            write!(
                f,
                "no majority serves without node {node}: the service of another voter hangs or lags, or its path drops \
                 long packets"
            )
        }
        Need::DiskSpace(voters) => write!(
            f,
            "no majority has disk space without node {node}: the next snapshot does not fit on {}. Free some space \
             there",
            names(voters)
        ),
    }
}
