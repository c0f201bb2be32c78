//! Reads a certificate's period of validity (RFC 5280, section 4.1), which rustls does not expose.

const VERSION: u8 = 0xA0;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

struct Element<'a> {
    tag: u8,
    content: &'a [u8],
}

/// Consecutive DER elements, up to the first one that is cut off.
fn elements(mut der: &[u8]) -> impl Iterator<Item = Element<'_>> {
    core::iter::from_fn(move || {
        let (&[tag, first], rest) = der.split_first_chunk()?;
        let (long, rest) = rest.split_at_checked(first.saturating_sub(0x80).into())?;
        let long = long.iter().map(|&byte| usize::from(byte)).reduce(|len, byte| len << 8 | byte);
        let (content, rest) = rest.split_at_checked(long.unwrap_or(first.into()))?;
        der = rest;
        Some(Element { tag, content })
    })
}

/// How long before its expiry a certificate is due for renewal, in seconds.
const NOTICE: i64 = 14 * 86_400;

/// The field `notAfter`, in seconds since 1970. `None` if it is malformed.
pub(crate) fn not_after(certificate: &[u8]) -> Option<i64> {
    date(certificate, 1)
}

/// When a renewal is overdue. Tools renew a short-lived certificate after two thirds of its lifetime, so that one gets
/// only the last quarter.
pub(crate) fn due(certificate: &[u8]) -> Option<i64> {
    let end = not_after(certificate)?;
    Some(end - date(certificate, 0).map_or(NOTICE, |start| ((end - start) / 4).clamp(0, NOTICE)))
}

fn date(certificate: &[u8], place: usize) -> Option<i64> {
    let signed = elements(elements(certificate).next()?.content).next()?;
    // The serial number, the algorithm and the issuer come first. Version 1 omits its version.
    let validity = elements(signed.content).skip_while(|it| it.tag == VERSION).nth(3)?;
    seconds(&elements(validity.content).nth(place)?)
}

fn seconds(time: &Element<'_>) -> Option<i64> {
    let pairs = time.content.strip_suffix(b"Z")?.chunks(2);
    let numbers: Vec<i64> =
        pairs.map(|pair| str::from_utf8(pair).ok()?.parse().ok()).collect::<Option<_>>()?;
    let (year, &[month, day, hour, minute, second]) = numbers.split_last_chunk()?;
    let year = match (time.tag, year) {
        (UTC_TIME, &[year @ ..50]) => 2_000 + year,
        (UTC_TIME, &[year]) => 1_900 + year,
        (GENERALIZED_TIME, &[century, year]) => 100 * century + year,
        _ => return None,
    };
    let days = day_number(year, month, day) - day_number(1_970, 1, 1);
    Some(((days * 24 + hour) * 60 + minute) * 60 + second)
}

/// Counts years from March, so that a leap day is the last of its year.
fn day_number(year: i64, month: i64, day: i64) -> i64 {
    let (year, month) = if month < 3 { (year - 1, month + 9) } else { (year, month - 3) };
    365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day
}

#[cfg(test)]
mod tests {
    use super::*;

    fn element(tag: u8, content: &[u8]) -> Vec<u8> {
        [&[tag, content.len().try_into().unwrap()], content].concat()
    }

    #[test]
    fn a_short_lived_certificate_is_due_only_in_its_last_quarter() {
        for (end, day) in [("700105000000Z", 3), ("710101000000Z", 365 - 14)] {
            let times = ["700101000000Z", end].map(|time| element(UTC_TIME, time.as_bytes()));
            let fields = [&[2, 1, 7, 0x30, 0, 0x30, 0][..], &element(0x30, &times.concat())];
            assert_eq!(due(&element(0x30, &element(0x30, &fields.concat()))), Some(day * 86_400));
        }
    }

    /// The expected values are those of `date +%s`.
    #[test]
    fn both_time_formats_are_read_with_and_without_a_version() {
        for (tag, text, expected) in [
            (UTC_TIME, "991231235959Z", Some(946_684_799)),
            (UTC_TIME, "280229120000Z", Some(1_835_438_400)),
            (GENERALIZED_TIME, "21000301000000Z", Some(4_107_542_400)),
            (GENERALIZED_TIME, "99991231235959Z", Some(253_402_300_799)),
            (UTC_TIME, "2802291200Z", None),
        ] {
            let times = [element(UTC_TIME, b"700101000000Z"), element(tag, text.as_bytes())];
            for version in [&[][..], &[VERSION, 3, 2, 1, 2]] {
                let fields =
                    [version, &[2, 1, 7, 0x30, 0, 0x30, 0], &element(0x30, &times.concat())];
                let der = element(0x30, &element(0x30, &fields.concat()));
                assert_eq!(not_after(&der), expected, "{text}");
                assert!((0..der.len()).all(|len| not_after(&der[..len]).is_none()));
            }
        }
    }
}
