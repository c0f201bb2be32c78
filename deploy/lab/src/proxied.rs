//! The load and the history check for servers behind a proxy: Redis and memcached.

pub(crate) mod check;
pub(crate) mod load;
