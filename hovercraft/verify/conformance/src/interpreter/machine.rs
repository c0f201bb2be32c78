//! The types of the interpreted program, and the state that its code works on.

use core::fmt;
use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::{Context as _, Result, bail, ensure};
use thiserror::Error;

/// A compiled expression or statement. A statement returns 0, and a parser's transition the number of its state.
pub(super) type Code = Rc<dyn Fn(&mut State) -> Result<u64>>;

pub(super) fn code(run: impl Fn(&mut State) -> Result<u64> + 'static) -> Code {
    Rc::new(run)
}

/// Runs the steps in order, and returns the value of the last one.
pub(super) fn sequence(steps: Vec<Code>) -> Code {
    code(move |state| {
        let mut last = 0;
        for step in &steps {
            last = step(state)?;
        }
        Ok(last)
    })
}

pub(super) fn mask(width: u32) -> u64 {
    u64::MAX >> (64 - width)
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Type {
    /// 1 to 64 bits.
    Bits(u32),
    Bool,
    /// A constant without a width.
    Integer,
    Enum(Rc<str>, Rc<[Rc<str>]>),
    Composite(Rc<Composite>),
    PacketIn,
    PacketOut,
    /// The result of a call that returns nothing.
    Void,
}

/// A header or a struct. The first slot of a header says whether it is valid.
#[derive(Debug, PartialEq)]
pub(super) struct Composite {
    pub(super) name: Rc<str>,
    pub(super) is_header: bool,
    /// Each field's slot is relative to the first one of the composite.
    pub(super) fields: Vec<(Rc<str>, Place)>,
    pub(super) slots: usize,
}

/// A variable, or a part of one.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Place {
    pub(super) slot: usize,
    pub(super) kind: Type,
    pub(super) is_writable: bool,
}

impl Type {
    pub(super) fn slots(&self) -> usize {
        match self {
            Self::Composite(composite) => composite.slots,
            Self::PacketIn | Self::PacketOut | Self::Void => 0,
            _ => 1,
        }
    }

    pub(super) fn width(&self) -> Result<u32> {
        match self {
            Self::Bits(width) => Ok(*width),
            other => bail!("expected a bit string, found {other}"),
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bits(width) => write!(f, "bit<{width}>"),
            Self::Bool => f.write_str("bool"),
            Self::Integer => f.write_str("int"),
            Self::Enum(name, _) => f.write_str(name),
            Self::Composite(composite) => f.write_str(&composite.name),
            Self::PacketIn => f.write_str("packet_in"),
            Self::PacketOut => f.write_str("packet_out"),
            Self::Void => f.write_str("void"),
        }
    }
}

impl Place {
    pub(super) fn fields(&self) -> impl Iterator<Item = (&str, Self)> {
        let fields = match &self.kind {
            Type::Composite(composite) => &composite.fields[..],
            _ => &[],
        };
        fields.iter().map(|(name, field)| {
            let is_writable = self.is_writable && field.is_writable;
            (&**name, Self { slot: self.slot + field.slot, kind: field.kind.clone(), is_writable })
        })
    }

    pub(super) fn field(&self, name: &str) -> Result<Self> {
        let found = self.fields().find(|field| field.0 == name);
        Ok(found.with_context(|| format!("{} has no field `{name}`", self.kind))?.1)
    }

    pub(super) fn is_header(&self) -> bool {
        matches!(&self.kind, Type::Composite(composite) if composite.is_header)
    }

    /// The slot and width of each field of a header.
    pub(super) fn layout(&self) -> Result<Vec<(usize, u32)>> {
        ensure!(self.is_header(), "expected a header, found {}", self.kind);
        self.fields().map(|(_, field)| Ok((field.slot, field.kind.width()?))).collect()
    }

    pub(super) fn range(&self) -> core::ops::Range<usize> {
        self.slot..self.slot + self.kind.slots()
    }
}

/// A parser read beyond the end of the packet.
#[derive(Clone, Copy, Debug, Error)]
#[error("the packet is too short")]
pub(super) struct TooShort;

/// The entries that the control plane wrote to a table: the action's name and data, by key.
pub(super) type Entries = BTreeMap<Vec<u64>, (&'static str, Vec<u64>)>;

/// A register or counter array.
#[derive(Clone, Debug)]
pub(super) struct Array {
    pub(super) name: String,
    /// The number of slots of one cell.
    pub(super) stride: usize,
    pub(super) cells: Vec<u64>,
    /// The last packet that accessed it through a `RegisterAction`.
    pub(super) accessed_by: u64,
}

impl Array {
    pub(super) fn cell(&mut self, index: u64) -> Result<&mut [u64]> {
        let start = usize::try_from(index)? * self.stride;
        let cell = self.cells.get_mut(start..start + self.stride);
        cell.with_context(|| format!("index {index} is outside of {}", self.name))
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct State {
    /// All variables and parameters. P4 has no recursion, so each has one place.
    pub(super) slots: Vec<u64>,
    pub(super) arrays: Vec<Array>,
    pub(super) tables: Vec<Entries>,
    /// The number of the current packet, from 1.
    pub(super) packet: u64,
    /// The packet that a parser reads, and how many of its bits it has consumed.
    pub(super) input: Vec<u8>,
    pub(super) consumed: usize,
    pub(super) output: BitWriter,
    /// Set by `verify_checksum`.
    pub(super) checksum_error: bool,
}

impl State {
    /// Fails with [`TooShort`] unless the input has this many more bits.
    pub(super) fn require(&self, bits: usize) -> Result<()> {
        if self.consumed + bits > self.input.len() * 8 { Err(TooShort.into()) } else { Ok(()) }
    }

    /// The next bits of the input.
    pub(super) fn lookahead(&self, width: u32) -> Result<u64> {
        self.require(width as usize)?;
        let end = self.consumed + width as usize;
        let mut bits = 0_u128;
        for &byte in &self.input[self.consumed / 8..end.div_ceil(8)] {
            bits = bits << 8 | u128::from(byte);
        }
        Ok(u64::try_from(bits >> (end.next_multiple_of(8) - end) & u128::from(mask(width)))?)
    }
}

/// Packs fields into bytes, most significant bit first.
#[derive(Clone, Debug, Default)]
pub(super) struct BitWriter {
    pub(super) bytes: Vec<u8>,
    pending: u128,
    pending_bits: u32,
}

impl BitWriter {
    pub(super) fn push(&mut self, value: u64, width: u32) {
        self.pending = self.pending << width | u128::from(value);
        self.pending_bits += width;
        while self.pending_bits >= 8 {
            self.pending_bits -= 8;
            self.bytes.push((self.pending >> self.pending_bits).to_le_bytes()[0]);
        }
    }
}
