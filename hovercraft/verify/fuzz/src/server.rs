//! The formats of the service for unmodified servers. No target starts a server or writes a file (F1).

use std::io::Read;
use std::path::{Component, Path};

use format::{CONTENT, CPU, ENTRY, Item, MAGIC, Reader, TRAILER, checksum};
use service::wire::{
    Attach, Attached, Batch, Intent, Operation, Put as _, Record, Request, STATUS, Status,
    split_frame,
};

use crate::chunked::Chunked;
use crate::draw::flip_bit;
use crate::protocol::{FACT, put, records};
use crate::secret::derive;

#[path = "../../../../apps/server/host/src/format.rs"]
mod format;
#[allow(dead_code, unreachable_pub, unused_imports, reason = "only the parser is fuzzed")]
#[allow(clippy::wrong_self_convention, reason = "the signatures are public in their own crate")]
#[path = "../../../../apps/server/service/src"]
mod service {
    pub(super) mod wire;
}

/// The input is a checkpoint without its trailer. True if it is valid.
pub(crate) fn checkpoint(bytes: &[u8]) -> bool {
    let file = sealed(bytes.to_vec());
    let mut rest = &file[..];
    let whole = rewrite(&mut rest);
    assert_eq!(rewrite(&mut Chunked(&file)), whole, "the segmentation of the stream matters");
    let Ok(again) = &whole else { return false };
    assert_eq!(rewrite(&mut &again[..]), whole);
    let file = &file[..file.len() - rest.len()];
    let (flipped, at) = flip_bit(file);
    assert!(rewrite(&mut &flipped[..]).is_err(), "byte {at} is corrupt");
    assert!(rewrite(&mut &file[..at]).is_err(), "a truncated checkpoint (H3)");
    true
}

fn sealed(mut bytes: Vec<u8>) -> Vec<u8> {
    let hash = records(bytes.get(MAGIC.len()..).unwrap_or_default()).fold(0, checksum);
    put(&mut bytes, TRAILER, hash, 0, &[]);
    bytes
}

/// Parses a checkpoint, and encodes its items again.
fn rewrite(source: &mut dyn Read) -> Result<Vec<u8>, String> {
    let (mut reader, mut out) = (Reader::new(source)?, MAGIC.to_vec());
    loop {
        match reader.next()? {
            Item::File { name, size } => {
                let is_inside =
                    Path::new(name).components().all(|it| matches!(it, Component::Normal(_)));
                assert!(is_inside, "{name} is outside the work directory");
                put(&mut out, ENTRY, 0, size, name.as_bytes());
            }
            Item::Content { offset, bytes } => put(&mut out, CONTENT, offset, 0, bytes),
            Item::End(cpu) => {
                put(&mut out, CPU, 0, 0, &cpu.to_bytes());
                return Ok(sealed(out));
            }
        }
    }
}

fn cpu() -> Vec<u8> {
    [[3, 1, 7].map(u64::to_le_bytes).as_flattened(), b"vendor\nname"].concat()
}

pub(crate) fn checkpoint_seeds() -> Vec<Vec<u8>> {
    let seed = |names: &[&str]| {
        let mut bytes = MAGIC.to_vec();
        put(&mut bytes, CPU, 0, 0, &cpu());
        for name in names {
            put(&mut bytes, ENTRY, 0, 100, name.as_bytes());
            put(&mut bytes, CONTENT, 8, 0, &[7; 40]);
        }
        bytes
    };
    vec![seed(&["files/12"]), seed(&["memory-1", "runtime", "heap"])]
}

/// The first byte selects the format. True if the rest is valid in it.
pub(crate) fn messages(bytes: &[u8]) -> bool {
    let Some((format, bytes)) = bytes.split_first() else { return false };
    match format % 5 {
        0 => request(bytes),
        1 => request(&with_launch(b"SRV\x01\x03", bytes)),
        2 => split_frame(bytes).is_some_and(|(_, records)| are_records(records)),
        3 => Attached::parse(bytes).is_some_and(|attached| {
            let mut again = Vec::new();
            attached.put(&mut again);
            assert_eq!(Attached::parse(&again), Some(attached));
            true
        }),
        _ => Status::from_reply(bytes).is_some_and(|status| {
            let mut again = vec![0];
            status.put(&mut again);
            assert_eq!(Status::from_reply(&again), Some(status));
            true
        }),
    }
}

/// A request that ends with this launch and its checksum.
fn with_launch(front: &[u8], launch: &[u8]) -> Vec<u8> {
    let mut request = front.to_vec();
    request.put_bytes(launch);
    request.extend(derive("checksum", &[launch]));
    request
}

fn request(bytes: &[u8]) -> bool {
    let Some(request) = Request::parse(bytes) else { return false };
    let again = encode(&request);
    // A launch may have trailing bytes, which are ignored.
    assert!(again == bytes || matches!(request, Request::Start(_) | Request::Restart { .. }));
    assert_eq!(Request::parse(&again).as_ref().map(encode).as_ref(), Some(&again));
    true
}

fn encode(request: &Request<'_>) -> Vec<u8> {
    match request {
        Request::Status => STATUS.to_vec(),
        Request::Describe { token, intent } => Request::describe(*token, intent.as_ref()),
        Request::Operation(operation) => operation.to_request(),
        Request::Start(launch) => Request::launch(None, launch),
        Request::Restart { grace_us, launch, options } => {
            Request::restart(*grace_us, launch, options.as_ref())
        }
        Request::Attach(attach) => attach.to_request(),
        Request::Batch(batch, records) => {
            assert!(are_records(records));
            let mut bytes = Vec::new();
            batch.put(&mut bytes);
            [&bytes, *records].concat()
        }
    }
}

fn are_records(bytes: &[u8]) -> bool {
    let (mut rest, mut again) = (bytes, Vec::new());
    while let Some(record) = Record::take(&mut rest) {
        record.put(&mut again);
    }
    assert!(bytes.starts_with(&again));
    again.len() == bytes.len()
}

pub(crate) fn message_seeds() -> Vec<Vec<u8>> {
    let (mut frame, mut manifest, mut launch) = (vec![0; 8], vec![0; 8], vec![1; 40]);
    let open = Record::Open(1, 80, ([10, 0, 0, 1], 9).into());
    for record in
        [open, Record::Data(1, b"data"), Record::Progress(1, 4), Record::End(1), Record::Closed(1)]
    {
        record.put(&mut frame);
    }
    put(&mut manifest, FACT, 1, 2, b"/bin/server");
    put(&mut manifest, FACT, 2, 3, b"/etc");
    for field in [b"settings".to_vec(), cpu(), manifest] {
        launch.put_bytes(&field);
    }
    launch.extend([2; 32]);
    let (mut attached, mut status) = (Vec::new(), vec![0]);
    Attached { proxy: 1, stream: 2, checks_before: true, ports: vec![80] }.put(&mut attached);
    Status { command: vec!["server".into()], ports: vec![80], ..Status::default() }
        .put(&mut status);
    [
        (0, STATUS.to_vec()),
        (0, Request::describe(7, None)),
        (0, Request::describe(7, Some(&Intent::default()))),
        (0, Operation::Signal(1).to_request()),
        (0, Operation::PermitTrial(7).to_request()),
        (0, Operation::Put { path: "a/b", mode: Some(0o640), content: b"text" }.to_request()),
        (0, Attach::new([1; 32], 2, 3).to_request()),
        (0, encode(&Request::Batch(Batch::new(1, 2, 3, 4), &frame[8..]))),
        (0, with_launch(b"SRV\x01\x04\0\0\0\0\0\0\0\x09", &launch)),
        (1, launch),
        (2, frame),
        (3, attached),
        (4, status),
    ]
    .map(|(format, bytes)| [vec![format], bytes].concat())
    .into()
}
