//! What only a server without an image needs: the hashes of the host's files, and copies of them for a replay.

mod manifest;
mod recording;

pub use manifest::Manifest;
pub use recording::Recording;
