//! The CPU that a server sees.
//!
//! Where Linux can intercept `cpuid`, the server sees a fixed model with the features that all nodes have. Otherwise it
//! sees the real CPU, and all nodes need the same model.

use std::collections::BTreeSet;
use std::fs;
use std::sync::LazyLock;

use crate::Error;
use crate::protocol::{mix_bytes, word};

/// The optional features, by their names in /proc/cpuinfo. Bits below 32 are those of `ecx` in leaf 1, and the others
/// those of `ebx` in leaf 7. AVX is absent, because it would expose `xgetbv` and `xsave`, which differ between nodes.
const FEATURES: [(&str, u32); 14] = [
    ("pni", 0),
    ("pclmulqdq", 1),
    ("ssse3", 9),
    ("cx16", 13),
    ("sse4_1", 19),
    ("sse4_2", 20),
    ("movbe", 22),
    ("popcnt", 23),
    ("aes", 25),
    ("bmi1", 32 + 3),
    ("bmi2", 32 + 8),
    ("erms", 32 + 9),
    ("adx", 32 + 19),
    ("sha_ni", 32 + 29),
];

/// The prefixes of further flags for instructions that a server can use. The remaining flags depend on the kernel and
/// the microcode, whose upgrade must not make a node incompatible.
const INSTRUCTIONS: [&str; 12] = [
    "abm", "amx", "avx", "f16c", "fma", "gfni", "rdrand", "rdseed", "rtm", "vaes", "vpclmul",
    "xsave",
];

/// A CPU as a server sees it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Cpu {
    pub(crate) features: u64,
    /// Whether `cpuid` is not intercepted.
    pub(crate) is_native: bool,
    /// The hash of the model and its instruction sets.
    model: u64,
    /// Approximate instructions such as `rsqrtps` give different results on CPUs of different vendors.
    vendor: String,
    name: String,
}

static HOST: LazyLock<Cpu> =
    LazyLock::new(|| Cpu::parse(&fs::read_to_string("/proc/cpuinfo").unwrap_or_default()));

impl Cpu {
    /// This machine's CPU.
    #[must_use]
    pub fn of_host() -> Self {
        HOST.clone()
    }

    fn parse(cpuinfo: &str) -> Self {
        let field = |name: &str| {
            let mut fields = cpuinfo.lines().filter_map(|line| line.split_once(':'));
            fields.find(|(key, _)| key.trim() == name).map_or("", |(_, value)| value.trim())
        };
        let flags: BTreeSet<&str> = field("flags").split(' ').collect();
        let present = FEATURES.iter().filter(|(name, _)| flags.contains(name));
        let features = present.fold(0, |bits, (_, bit)| bits | 1 << bit);
        let further =
            flags.iter().filter(|flag| INSTRUCTIONS.iter().any(|it| flag.starts_with(it)));
        let model = ["cpu family", "model", "stepping", "cache size"].map(field);
        let model = model.iter().chain(further);
        Self {
            features,
            is_native: !flags.contains("cpuid_fault"),
            model: model.fold(features, |hash, text| mix_bytes(hash, text.as_bytes())),
            vendor: field("vendor_id").to_owned(),
            name: field("model name").to_owned(),
        }
    }

    /// What both CPUs offer. If they are incompatible, [`Self::check_host`] fails on the other one.
    #[must_use]
    pub fn common(&self, other: &Self) -> Self {
        let is_native = self.is_native || (other.is_native && self.model == other.model);
        Self { features: self.features & other.features, is_native, ..self.clone() }
    }

    /// Checks that this machine can run a server which sees this CPU.
    ///
    /// # Errors
    ///
    /// The difference, and its remedy.
    pub fn check_host(&self) -> Result<(), Error> {
        if !cfg!(target_arch = "x86_64") {
            return Err(Error::incompatible("`service: server` runs only on x86-64"));
        }
        let Some(difference) = self.unmet_by(&HOST) else { return Ok(()) };
        Err(Error::incompatible(format!(
            "this machine's CPU ({}) does not match the cluster's ({}): {difference}. Run the node on a CPU like the \
             cluster's",
            HOST.name, self.name
        )))
    }

    /// Describes why this CPU cannot serve in a cluster that has the other one.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Option<String> {
        let difference = other.common(self).unmet_by(self)?;
        let (ours, theirs) = (&self.name, &other.name);
        Some(format!("its CPU ({ours}) does not match the cluster's ({theirs}): {difference}"))
    }

    fn unmet_by(&self, host: &Self) -> Option<String> {
        let missing =
            FEATURES.iter().filter(|(_, bit)| (self.features & !host.features) >> bit & 1 != 0);
        let missing: Vec<&str> = missing.map(|&(name, _)| name).collect();
        Some(if self.vendor != host.vendor {
            format!("its vendor is {} instead of {}", host.vendor, self.vendor)
        } else if !missing.is_empty() {
            format!("it lacks the features {}", missing.join(", "))
        } else if self.is_native && self.model != host.model {
            "its model or flags differ, and the cluster's CPU cannot intercept `cpuid`".to_owned()
        } else if host.is_native && !self.is_native {
            "it cannot intercept `cpuid` (flag cpuid_fault), as the cluster's CPU does".to_owned()
        } else {
            return None;
        })
    }

    /// The form for log entries and checkpoints.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let words = [self.features, self.is_native.into(), self.model].map(u64::to_le_bytes);
        [words.as_flattened(), self.vendor.as_bytes(), b"\n", self.name.as_bytes()].concat()
    }

    /// Reads the result of [`Self::to_bytes`].
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (words, text) = bytes.split_at_checked(24)?;
        let (vendor, name) = str::from_utf8(text).ok()?.split_once('\n')?;
        let known = FEATURES.iter().fold(0, |bits, (_, bit)| bits | 1 << bit);
        Some(Self {
            features: Some(word(words)).filter(|features| features & !known == 0)?,
            is_native: word(&words[8..]) != 0,
            model: word(&words[16..]),
            vendor: vendor.to_owned(),
            name: name.to_owned(),
        })
    }
}
