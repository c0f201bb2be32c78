//! The large state of the section on snapshots in docs/reference/byte-level-services.md.

mod readme;

use std::sync::Arc;

use hovercraft_sdk::service::{
    Context, NextPiece, Outcome, Pieces, Reply, RestoreError, Service, Snapshot, SnapshotReader,
};
use hovercraft_sdk::testing::Harness;

const PAGE: usize = 4_096;
const PAGES: usize = 4;

struct Disk {
    pages: Vec<Arc<[u8; PAGE]>>,
}

/// The pages that a snapshot has not yet written.
struct Unwritten(std::vec::IntoIter<Arc<[u8; PAGE]>>);

impl NextPiece for Unwritten {
    fn next_piece(&mut self, piece: &mut Vec<u8>) -> bool {
        self.0.next().map(|page| piece.extend_from_slice(&*page)).is_some()
    }
}

impl Service for Disk {
    fn execute(&mut self, _: &Context, request: &[u8], _: &mut Reply<'_>) -> Outcome {
        let &[page, offset, byte] = request else { return Outcome::Failed };
        let Some(page) = self.pages.get_mut(usize::from(page)) else { return Outcome::Failed };
        // This copies the page only if a snapshot still holds it.
        Arc::make_mut(page)[usize::from(offset)] = byte;
        Outcome::Done
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        // This copies one pointer per page.
        Box::new(Pieces::new(Unwritten(self.pages.clone().into_iter())))
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let mut reader = SnapshotReader::new(snapshot);
        for page in &mut self.pages {
            *page = Arc::new(reader.array()?);
        }
        reader.end()
    }
}

#[test]
fn later_writes_do_not_change_a_snapshot() {
    let empty = || Disk { pages: (0..PAGES).map(|_| Arc::new([0; PAGE])).collect() };
    let mut cluster = Harness::new(empty, 1);
    let session = cluster.open_session().unwrap();
    for n in 0..100 {
        assert_eq!(cluster.write(session, &[n % 5, n, n]).unwrap().is_failed(), n % 5 == 4);
    }
}

#[test]
fn the_listing_is_part_of_this_file() {
    let listings = crate::listings("../reference/byte-level-services.md", "rust");
    let listing = listings.iter().find(|text| text.contains("NextPiece")).unwrap();
    assert!(include_str!("mod.rs").contains(listing), "{listing}");
}
