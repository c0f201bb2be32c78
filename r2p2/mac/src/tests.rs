use alloc::{format, vec};

use super::*;

/// The vector implementations that this CPU can run.
#[cfg(target_arch = "x86_64")]
fn widths(keys: [[u8; 16]; 2]) -> impl Iterator<Item = Box<ffi::Powers>> {
    ffi::WIDTHS.into_iter().filter_map(move |width| {
        let powers = ffi::Powers::new(keys, width);
        if powers.is_none() {
            testing::skip(format!("this CPU has no carry-less multiplication of {width:?}"));
        }
        powers
    })
}

/// RFC 8452, appendix A.
#[cfg(target_arch = "x86_64")]
#[test]
fn polyval_is_as_published() {
    let [key, first, second, hash] = [
        0x2562_9347_5892_4276_1d31_f826_ba4b_757b_u128,
        0x4f4f_9566_8c83_dfb6_4017_62bb_2d01_a262,
        0xd1a2_4ddd_2721_d006_bbe4_5f20_d3c9_f362,
        0xf7a3_b47b_8461_19fa_e5b7_866c_f5e5_b77e,
    ]
    .map(u128::to_be_bytes);
    for powers in widths([key; 2]) {
        assert_eq!(powers.hash(&first, &second), hash);
    }
}

#[cfg(target_arch = "x86_64")]
#[test]
fn m2_every_width_agrees_with_the_crates_polyval_and_aes_at_every_length() {
    let random = FastMac::new([3; 16]);
    let bytes: vec::Vec<u8> = (0..400_u16).flat_map(|at| random.mac(&at.to_be_bytes())).collect();
    let keys = [random.mac(b"hash"), random.mac(b"cipher")];
    let portable = FastMac::portable(keys);
    for vector in widths(keys).map(|powers| FastMac(Keys::Vector(powers))) {
        for len in (0..1_600).chain([6_000, 6_144]) {
            let bytes = &bytes[len % 7..][..len];
            assert_eq!(vector.mac(bytes), portable.mac(bytes), "{len} bytes");
            let mask = u128::from_le_bytes(portable.mac(bytes));
            assert_eq!(vector.masked_mac(mask, bytes), portable.masked_mac(mask, bytes));
        }
    }
}

#[test]
fn tags_are_those_that_openssl_makes() {
    let mac = FastMac::new(0x0001_0203_0405_0607_0809_0a0b_0c0d_0e0f_u128.to_be_bytes());
    for (len, tag) in [
        (0, "804e256cc9dc4049736457228de5999e"),
        (1, "83f2f806820f71c5bfbf169eb957cee2"),
        (63, "168b046f2992ae7ebf1974ef0d340e7b"),
        (112, "3833b0f4e947047a5b18139b9b203b19"),
        (113, "3e7ef20380684c644e1bd400fddac5ac"),
        (1_456, "e35b462353f148809a28843765476806"),
    ] {
        assert_eq!(format!("{:032x}", u128::from_be_bytes(mac.mac(&vec![7; len]))), tag);
    }
}

#[test]
fn nothing_of_a_wiped_key_is_left() {
    for new in [FastMac::new, |key| FastMac::portable([key; 2])] {
        let [one, other] = [1, 2].map(|byte| {
            let mut key = new([byte; 16]);
            key.wipe();
            key.mac(&[7; 1_000])
        });
        assert_eq!(one, other);
    }
}
