//! The simulated disk of one node: its data directory, and the subdirectory in which a server node copies host files.

use hovercraft_storage::{Files as _, Name, SimulatedDisk, StorageError};

/// The name of the only subdirectory.
pub(super) const SUBDIRECTORY: &str = "server";

/// The start of the names under which a node stores its cluster keys.
const KEYS: &str = "cluster-keys";

/// No log has so many files.
const FIRST_NAMED: u64 = 1 << 62;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Directory {
    Data,
    Server,
}

/// The subdirectory's entry in the data directory.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Entry {
    Missing,
    Unsynced,
    Synced,
}

pub(super) struct NodeDisk {
    data: SimulatedDisk,
    server: SimulatedDisk,
    entry: Entry,
    /// The file names of the subdirectory and of the stored keys. A [`SimulatedDisk`] has no free-form names, so name N
    /// is stored as log file [`FIRST_NAMED`] + N.
    names: Vec<String>,
}

impl NodeDisk {
    pub(super) fn new() -> Self {
        let [data, server] = rand::random::<[u64; 2]>().map(SimulatedDisk::new);
        Self { data, server, entry: Entry::Missing, names: Vec::new() }
    }

    pub(super) fn has(&self, directory: Directory) -> bool {
        directory == Directory::Data || self.entry != Entry::Missing
    }

    pub(super) fn files(&mut self, directory: Directory) -> &mut SimulatedDisk {
        match directory {
            Directory::Data => &mut self.data,
            Directory::Server => &mut self.server,
        }
    }

    /// The name under which a file is stored, or `None` if the directory cannot hold such a file.
    pub(super) fn name(&mut self, directory: Directory, text: &str) -> Option<Name> {
        if directory == Directory::Data && !text.starts_with(KEYS) {
            return Name::parse(text);
        }
        let number = self.names.iter().position(|known| known == text).unwrap_or_else(|| {
            self.names.push(text.to_owned());
            self.names.len() - 1
        });
        Some(Name::Log(FIRST_NAMED + number as u64))
    }

    pub(super) fn entries(&mut self, directory: Directory) -> Vec<String> {
        let files = self.files(directory).list().unwrap_or_default().into_iter();
        let texts = files.filter_map(|(name, _)| match name {
            Name::Log(number @ FIRST_NAMED..) => {
                self.names.get(usize::try_from(number - FIRST_NAMED).ok()?).cloned()
            }
            _ => Some(name.to_string()),
        });
        let has_subdirectory = directory == Directory::Data && self.has(Directory::Server);
        texts.chain(has_subdirectory.then(|| SUBDIRECTORY.to_owned())).collect()
    }

    pub(super) fn create_subdirectory(&mut self) {
        if self.entry == Entry::Missing {
            self.entry = Entry::Unsynced;
        }
    }

    pub(super) fn sync_directory(&mut self, directory: Directory) -> Result<(), StorageError> {
        self.files(directory).sync_folder()?;
        if directory == Directory::Data && self.entry == Entry::Unsynced {
            self.entry = Entry::Synced;
        }
        Ok(())
    }

    pub(super) fn set_full(&self, full: bool) {
        self.data.set_full(full);
        self.server.set_full(full);
    }

    /// Makes all further changes fail.
    pub(super) fn switch_off(&self) {
        self.data.end_after(Some(0));
        self.server.end_after(Some(0));
    }

    /// Loses some of the unsynced changes. A subdirectory with an unsynced entry is lost with all its files.
    pub(super) fn switch_on(&mut self) {
        self.data.cut_power();
        self.server.cut_power();
        if self.entry == Entry::Unsynced {
            (self.entry, self.server) = (Entry::Missing, SimulatedDisk::new(rand::random()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_the_subdirectory_survives_only_if_both_directories_are_synced() {
        for (synced, expected) in [
            (&[Directory::Server][..], &[][..]),
            (&[Directory::Server, Directory::Data], &["copy"]),
        ] {
            let mut disk = NodeDisk::new();
            disk.create_subdirectory();
            let name = disk.name(Directory::Server, "copy").unwrap();
            disk.files(Directory::Server).create(name).unwrap();
            synced.iter().for_each(|&directory| disk.sync_directory(directory).unwrap());
            disk.switch_on();
            assert_eq!(disk.entries(Directory::Server), expected);
            assert_eq!(disk.entries(Directory::Data).len(), expected.len());
        }
    }
}
