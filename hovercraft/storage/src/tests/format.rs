//! Format 1, written by hand from docs/internals/storage-format.md; the checksums are zlib's. These bytes are a
//! promise.

use core::assert_matches;

use super::*;

const IDENTITY: &str = "hovercraft-storage 1\ncluster orders\ngroup g0\nmember 2\nmode raft\nservice kv\nincarnation 0000000000000abc\nfile-bytes 16384\ncrc32 73859d2a\n";

#[test]
fn the_identity_is_text_and_a_later_format_is_refused_by_name() {
    assert_eq!(identity().to_text(), IDENTITY);
    let (disk, _) = bootstrapped();
    disk.spoil(Name::Identity, |bytes| {
        *bytes = b"hovercraft-storage 2\nanything\ncrc32 6df1afb2\n".to_vec()
    });
    assert_matches!(survey(&disk), Err(StorageError::Later(2)));
}

#[test]
fn a_batch_is_these_bytes() {
    let number = |low: u16| u64::from(low).to_be_bytes();
    let vote = [&[3, 0, 0, 0, 17][..], &number(5), &number(0xabc), &[2]].concat();
    let first = [&[5, 0, 0, 0, 75][..], &number(1), &number(5), &[0; 56], &[5; 3]].concat();
    let mut block = [&vote[..], &first, &[4, 0, 0, 0, 8], &number(1)].concat();
    let sums: [u32; 8] = [
        0x906e_86f5,
        0xc747_f6b2,
        0x3d38_5d9f,
        0x6b12_c484,
        0x12b6_0d84,
        0x449c_949f,
        0xbee3_3fb2,
        0xe8c9_a6a9,
    ];
    for (place, sum) in sums.into_iter().enumerate() {
        block.resize(512 * place + 496, 0);
        block.extend([&number(8_192)[..], &[0xc0, 0, 0, 115], &sum.to_be_bytes()].concat());
    }
    let mut disk = SimulatedDisk::new(1);
    let Point { index, term } = point(1, 5);
    let records =
        [Record::Vote { term, vote: Some(me()) }, entry(1, 5, 3), Record::Committed(index)];
    assert!(write(&mut start(&disk).unwrap(), records).unwrap());
    let mut file = vec![0; FILE];
    disk.read(Name::parse("000000000000.log").unwrap(), 0, &mut file).unwrap();
    assert_eq!(file[2 * BLOCK..3 * BLOCK], block);
    let one_mark = [&[1, 0, 0, 0, 24][..], &number(1), &[0; 16]].concat();
    let mark =
        [&one_mark[..], &one_mark, &[2, 0, 0, 0, 0], &[3, 0, 0, 0, 8], &[0; 8], &[4, 0, 0, 0, 8]];
    assert!(file[BLOCK..].starts_with(&mark.concat()), "the first start");
    let standing = Standing {
        starts: 1,
        membership: vec![],
        term,
        vote: Some(me()),
        committed: index,
        last: point(1, 5),
    };
    assert_eq!((survey(&disk).unwrap().standing, replayed(&disk)), (standing, vec![(1, 5)]));
}

#[test]
fn only_our_own_names_are_ours() {
    assert_eq!(Name::parse("0000000000000050-2.snapshot"), Some(Name::Snapshot(point(50, 2))));
    for other in
        ["1.log", "000000000001.log.bak", "node.log", "50-2.snapshot", "identity~", ".DS_Store"]
    {
        assert_eq!(Name::parse(other), None, "{other}");
    }
}
