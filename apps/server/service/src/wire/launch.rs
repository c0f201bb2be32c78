//! What the members agree on before the server starts.

use server_host::{Cpu, Manifest};

use super::{ImageNames, Put, Take};
use crate::secret::{DIFFERS, derive};

/// What a node would run.
#[derive(Clone)]
pub(crate) struct Description {
    /// The settings that it describes.
    pub(crate) settings: String,
    pub(crate) cpu: Cpu,
    pub(crate) manifest: Manifest,
    /// A hash of the secret, which does not reveal the seed.
    pub(crate) fingerprint: [u8; 32],
}

impl Description {
    pub(crate) fn put(&self, to: &mut Vec<u8>) {
        to.put_bytes(self.settings.as_bytes());
        to.put_bytes(&self.cpu.to_bytes());
        to.put_bytes(&self.manifest.to_bytes());
        to.extend(self.fingerprint);
    }

    pub(crate) fn take(from: &mut &[u8]) -> Option<Self> {
        Some(Self {
            settings: from.text()?,
            cpu: Cpu::from_bytes(from.sized()?)?,
            manifest: Manifest::from_bytes(from.sized()?)?,
            fingerprint: from.array()?,
        })
    }

    /// Why two nodes cannot run the same server.
    pub(crate) fn difference(&self, other: &Self) -> Option<String> {
        if self.settings != other.settings {
            Some("it has not applied the same settings".to_owned())
        } else if self.fingerprint != other.fingerprint {
            Some(DIFFERS.to_owned())
        } else {
            self.cpu.difference(&other.cpu).or_else(|| self.manifest.difference(&other.manifest))
        }
    }
}

/// The content of a start or a restart. It has a checksum, because a node exits if it does not match the description.
#[derive(Clone)]
pub(crate) struct Launch {
    pub(crate) description: Description,
    pub(crate) nonce: [u8; 32],
    pub(crate) date_us: u64,
    /// Without them, a restart keeps the server's image. [`Self::put`] leaves them out.
    pub(crate) images: Option<ImageNames>,
}

impl Launch {
    pub(crate) fn put(&self, to: &mut Vec<u8>) {
        let mut body = self.nonce.to_vec();
        body.put_u64(self.date_us);
        self.description.put(&mut body);
        to.put_bytes(&body);
        to.extend(derive("checksum", &[&body]));
    }

    pub(crate) fn take(from: &mut &[u8]) -> Option<Self> {
        let mut body = from.sized()?;
        (from.array()? == derive("checksum", &[body])).then_some(())?;
        let (nonce, date_us) = (body.array()?, body.u64()?);
        Some(Self { description: Description::take(&mut body)?, nonce, date_us, images: None })
    }
}

impl core::fmt::Debug for Launch {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Launch").field("date_us", &self.date_us).finish_non_exhaustive()
    }
}

/// How a restart treats the old server.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct RestartOptions {
    /// The number of the signal that asks it to exit, from 1 to 64. The default is SIGTERM.
    pub signal: u8,
    /// Absolute paths at or below which its files may be lost. A path above its data directory does not include that.
    pub discard: Vec<String>,
}

impl Default for RestartOptions {
    fn default() -> Self {
        Self { signal: 15, discard: Vec::new() }
    }
}

impl RestartOptions {
    pub(crate) fn discards_all(&self) -> bool {
        self.discard.iter().any(|path| path == "/")
    }

    pub(crate) fn put(&self, to: &mut Vec<u8>) {
        to.push(self.signal);
        to.put_list(&self.discard, |to, path| to.put_bytes(path.as_bytes()));
    }

    pub(crate) fn take(from: &mut &[u8]) -> Option<Self> {
        Some(Self { signal: from.u8()?, discard: from.list(Take::text)? })
    }
}

/// The restart that a trial rehearses. A first start uses only its images.
#[derive(Clone, Debug)]
pub(crate) struct Intent {
    pub(crate) grace_us: u64,
    pub(crate) options: RestartOptions,
    /// As [`Launch::images`].
    pub(crate) images: Option<ImageNames>,
}

impl Default for Intent {
    fn default() -> Self {
        Self { grace_us: 10_000_000, options: RestartOptions::default(), images: None }
    }
}

impl Intent {
    pub(crate) fn put(&self, to: &mut Vec<u8>) {
        to.put_u64(self.grace_us);
        self.options.put(to);
    }

    pub(crate) fn take(from: &mut &[u8]) -> Option<Self> {
        Some(Self { grace_us: from.u64()?, options: RestartOptions::take(from)?, images: None })
    }
}
