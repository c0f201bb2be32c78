//! The formats in which results are printed and written.

pub(crate) mod csv;
pub(crate) mod hdr;
pub(crate) mod html;
mod plots;
pub(crate) mod text;
