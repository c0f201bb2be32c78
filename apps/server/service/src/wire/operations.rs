//! The requests that change a server from outside. They exist from version 3 of the service on.

use super::{IMAGES_FROM, LAUNCH_IMAGES, Put, Request, Take, UploadId};

pub(super) const SIGNAL: u8 = 13;
pub(super) const PUT: u8 = 14;
pub(super) const PERMIT_TRIAL: u8 = 16;
pub(super) const UPLOAD: u8 = 17;

/// The beginnings of the requests that need the permission `operate`: a restart, a start on an image, and
/// each [`Operation`].
pub(crate) const FOR_OPERATORS: &[(u16, &[u8])] = &[
    (3, b"SRV\x01\x04"),
    (3, &[b'S', b'R', b'V', 1, SIGNAL]),
    (3, &[b'S', b'R', b'V', 1, PUT]),
    (3, &[b'S', b'R', b'V', 1, PERMIT_TRIAL]),
    (IMAGES_FROM, &[b'S', b'R', b'V', 1, UPLOAD]),
    (IMAGES_FROM, &[b'S', b'R', b'V', 1, LAUNCH_IMAGES]),
];

#[derive(Debug)]
pub(crate) enum Operation<'a> {
    /// A signal for the server's first process.
    Signal(u8),
    /// Permits the trial with this token. The trial itself is a read, whose client the service does not know.
    PermitTrial(u64),
    /// Creates or replaces a file in `data`. The reply is 1 if the file existed, and otherwise 0.
    Put { path: &'a str, mode: Option<u32>, content: &'a [u8] },
    /// Appends to an upload. Without bytes, it begins or resumes the upload instead. The reply is the number of stored
    /// bytes. It is 0 if the last bytes have completed a file that is not the named image.
    Upload { id: UploadId, offset: u64, bytes: &'a [u8] },
}

impl<'a> Operation<'a> {
    pub(super) fn take(kind: u8, from: &mut &'a [u8]) -> Option<Self> {
        if kind == SIGNAL {
            return from.u8().map(Self::Signal);
        }
        if kind == PERMIT_TRIAL {
            return from.u64().map(Self::PermitTrial);
        }
        if kind == UPLOAD {
            let (id, offset) = (UploadId::take(from)?, from.u64()?);
            return Some(Self::Upload { id, offset, bytes: from.sized()? });
        }
        let path = str::from_utf8(from.sized()?).ok()?;
        let mode = Some(from.u32()?).filter(|&mode| mode != u32::MAX);
        Some(Self::Put { path, mode, content: from.sized()? })
    }

    pub(crate) fn to_request(&self) -> Vec<u8> {
        match *self {
            Self::Signal(signal) => [Request::begin(SIGNAL), vec![signal]].concat(),
            Self::PermitTrial(token) => {
                [Request::begin(PERMIT_TRIAL), token.to_be_bytes().to_vec()].concat()
            }
            Self::Upload { id, offset, bytes } => {
                let mut request = Request::begin(UPLOAD);
                id.put(&mut request);
                request.put_u64(offset);
                request.put_bytes(bytes);
                request
            }
            Self::Put { path, mode, content } => {
                let mut request = Request::begin(PUT);
                request.put_bytes(path.as_bytes());
                request.put_u32(mode.unwrap_or(u32::MAX));
                request.put_bytes(content);
                request
            }
        }
    }
}
