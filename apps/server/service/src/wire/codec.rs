//! Reads and writes the fields of messages and snapshots.

/// Appends fields.
pub(crate) trait Put {
    fn put_u32(&mut self, number: u32);
    fn put_u64(&mut self, number: u64);
    fn put_bytes(&mut self, bytes: &[u8]);
    fn put_list<I: IntoIterator<IntoIter: ExactSizeIterator>>(
        &mut self,
        items: I,
        put: impl FnMut(&mut Self, I::Item),
    );
}

impl Put for Vec<u8> {
    fn put_u32(&mut self, number: u32) {
        self.extend_from_slice(&number.to_be_bytes());
    }

    fn put_u64(&mut self, number: u64) {
        self.extend_from_slice(&number.to_be_bytes());
    }

    fn put_bytes(&mut self, bytes: &[u8]) {
        self.put_u32(bytes.len().try_into().unwrap_or(u32::MAX));
        self.extend_from_slice(bytes);
    }

    fn put_list<I: IntoIterator<IntoIter: ExactSizeIterator>>(
        &mut self,
        items: I,
        mut put: impl FnMut(&mut Self, I::Item),
    ) {
        let items = items.into_iter();
        self.put_u32(items.len().try_into().unwrap_or(u32::MAX));
        items.for_each(|item| put(self, item));
    }
}

/// Consumes fields. Each method returns `None` if the bytes end first.
pub(crate) trait Take<'a>: Sized {
    fn slice(&mut self, len: usize) -> Option<&'a [u8]>;

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.slice(N)?.try_into().ok()
    }

    fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_be_bytes)
    }

    fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    fn sized(&mut self) -> Option<&'a [u8]> {
        let len = self.u32()?;
        self.slice(len as usize)
    }

    fn text(&mut self) -> Option<String> {
        str::from_utf8(self.sized()?).ok().map(str::to_owned)
    }

    fn list<T, C: FromIterator<T>>(
        &mut self,
        mut take: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<C> {
        (0..self.u32()?).map(|_| take(self)).collect()
    }
}

impl<'a> Take<'a> for &'a [u8] {
    fn slice(&mut self, len: usize) -> Option<&'a [u8]> {
        self.split_off(..len)
    }
}
