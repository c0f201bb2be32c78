//! `POST /log`: the applied entries as a stream for an observer (`shipping/frames.rs`).
//!
//! | field | meaning |
//! |---|---|
//! | `group=HEX` | the name of the observer's group |
//! | `cluster=ID` | the ID of the cluster whose state the observer has, if it has one |
//! | `nonce=HEX` | makes the MACs of this stream unique |
//! | `from=I` | sends the entries from this index on, or a snapshot first. Without it, only the position is sent |
//! | `retain` | keeps new entries for a while, because the observer may fail over to this node |
//! | `observer=HEX`, `stale=HEX` | the observer at this address is stale for this reason, or without `stale` is not |
//! | `report=HEX` | the observer's identity, admin address and cluster keys (`shipping/known.rs`) |
//! | `relayed=HEX` | the same for the observers that follow it |

use std::io::{self, Write};
use std::sync::Arc;

use hovercraft::wire::{ClusterKeys, KeyCheck, MacKey};
use hovercraft_health::observer::Position;
use tracing::info;

use super::auth::Guard;
use crate::admin_client::hex;
use crate::http::{Answer, Content, Request, Status, write, write_head};
use crate::shipping::frames::{Frame, FrameWriter};
use crate::shipping::{Shipping, Stream, known};

/// What a valid request gets.
enum Granted<'a> {
    Position(Position),
    Stream(Stream<'a>, u64),
}

/// Answers a request to a node of this group.
pub(crate) fn answer(
    (guard, shipping, group): (Guard<'_>, &Arc<Shipping>, &str),
    request: &Request<'_>,
    out: &mut impl Write,
) -> io::Result<()> {
    let own_keys = guard.cluster.clone();
    let granted = |key: MacKey| {
        check_group(group, request)?;
        note_observers(shipping, request, own_keys.as_ref().map(|own| used_key(own, &key)));
        Ok((key, grant(shipping, request)?))
    };
    let (key, granted) = match guard.cluster_key_of(request).and_then(granted) {
        Ok(both) => both,
        Err(refused) => return write(out, &refused),
    };
    write_head(out, Status::Ok, Content::Bytes, &[])?;
    let mut frames = FrameWriter::new(out, key, request.target);
    match granted {
        Granted::Position(position) => frames.write(Frame::Position(position)),
        Granted::Stream(stream, from) => {
            info!(from, "an observer follows this node");
            let reason = stream.send(from, &mut frames);
            info!(%reason, "an observer no longer follows this node");
            Ok(())
        }
    }
}

fn check_group(group: &str, request: &Request<'_>) -> Result<(), Answer> {
    if request.field("group").and_then(hex::parse).is_none_or(|name| name != group.as_bytes()) {
        let text = format!("this node is of the group {group}. Check --group and --from");
        return Err(Answer::text(Status::Conflict, &text));
    }
    Ok(())
}

/// Records what the request says about observers, even if it is then refused.
fn note_observers(shipping: &Shipping, request: &Request<'_>, used_key: Option<KeyCheck>) {
    let reports = ["report", "relayed"].map(|name| request.field(name).and_then(known::decode));
    let is_earlier_release = reports[0].is_none();
    if let Some(key) = used_key.filter(|_| is_earlier_release) {
        shipping.observers.note_earlier_release(key.to_string());
    }
    for report in reports.into_iter().flatten().flatten() {
        shipping.observers.register().on_report(report);
    }
    if let Some(observer) = request.field("observer").and_then(hex::parse).and_then(text_of)
        && let Ok(observer) = observer.parse()
    {
        let reason = request.field("stale").and_then(hex::parse).and_then(text_of);
        shipping.stale_observers.report(observer, reason);
        // Release 0.3.0 names its address only at its start and while it is stale, so it would soon count as missing.
        if is_earlier_release {
            shipping.observers.register().remove(observer);
        }
    }
}

fn used_key(own: &ClusterKeys, used: &MacKey) -> KeyCheck {
    KeyCheck::of(own.second().filter(|_| *used != own.first_mac()).unwrap_or(own.first()))
}

fn text_of(bytes: Vec<u8>) -> Option<String> {
    String::from_utf8(bytes).ok()
}

fn grant<'a>(shipping: &'a Arc<Shipping>, request: &Request<'_>) -> Result<Granted<'a>, Answer> {
    let unavailable = |why: String| Answer::text(Status::ServiceUnavailable, &why);
    let from = request.field("from").map(str::parse).transpose();
    let from = from.map_err(|_| Answer::text(Status::BadRequest, "from must be a log index"))?;
    let position = shipping.position().map_err(unavailable)?;
    let own = format!("{:016x}", position.cluster_id);
    if let Some(other) = request.field("cluster").filter(|&id| id != own) {
        let text = format!(
            "this node is of the cluster {own}, but the observer has the state of the cluster {other}. Save that \
             state if you need it. Then restart the observer, with an empty data directory if it has one"
        );
        return Err(Answer::text(Status::Conflict, &text));
    }
    if let Some(from) = from {
        return Ok(Granted::Stream(shipping.open().map_err(unavailable)?, from));
    }
    if request.has("retain") {
        shipping.retain().map_err(unavailable)?;
    }
    Ok(Granted::Position(position))
}
