//! CRC-64/REDIS: the checksum of payloads and files.

use crc::{CRC_64_REDIS, Crc, Table};

/// With 16 tables it takes 16 bytes in one step. The default of one table is several times slower.
static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// Extends the checksum `crc` with `bytes`. A new checksum starts at 0.
pub(crate) fn crc64(crc: u64, bytes: &[u8]) -> u64 {
    // The crate reverses the bits of an initial value, because this CRC processes the lowest bit first.
    let mut digest = CRC.digest_with_initial(crc.reverse_bits());
    digest.update(bytes);
    digest.finalize()
}

#[cfg(test)]
mod tests {
    use super::crc64;

    #[test]
    fn has_the_published_check_value() {
        assert_eq!(crc64(0, b"123456789"), 0xe9c6_d914_c4b8_d9ca);
    }

    #[test]
    fn does_not_depend_on_how_the_input_is_split() {
        let bytes: Vec<u8> = (0..=255).collect();
        let whole = crc64(0, &bytes);
        for at in 0..bytes.len() {
            assert_eq!(crc64(crc64(0, &bytes[..at]), &bytes[at..]), whole, "cut at {at}");
        }
    }
}
