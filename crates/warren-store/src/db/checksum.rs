//! A CRC32C for every stored value. The checksum covers the key too, so a value under the wrong key is
//! detected.

/// Length of the checksum that precedes a sealed value.
pub(crate) const SEAL_BYTES: usize = 4;

/// Returns the checksum of the concatenated `parts`.
pub(crate) fn crc(parts: &[&[u8]]) -> u32 {
    parts.iter().fold(0, |crc, part| crc32c::crc32c_append(crc, part))
}

/// Prefixes `value` with the checksum of `key` and `value`.
pub(crate) fn seal(key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(SEAL_BYTES + value.len());
    sealed.extend_from_slice(&crc(&[key, value]).to_le_bytes());
    sealed.extend_from_slice(value);
    sealed
}

/// Verifies the checksum added by [`seal`] and returns the original value, or `None` if it is corrupt.
pub(crate) fn unseal<'a>(key: &[u8], sealed: &'a [u8]) -> Option<&'a [u8]> {
    let (found, value) = sealed.split_first_chunk::<SEAL_BYTES>()?;
    (u32::from_le_bytes(*found) == crc(&[key, value])).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flipped_bit_or_a_wrong_key_is_detected() {
        let sealed = seal(b"key", b"value");
        assert_eq!(unseal(b"key", &sealed), Some(&b"value"[..]));
        assert_eq!(unseal(b"kez", &sealed), None);
        for at in 0..sealed.len() {
            let mut corrupt = sealed.clone();
            corrupt[at] ^= 4;
            assert_eq!(unseal(b"key", &corrupt), None, "byte {at}");
        }
        assert_eq!(unseal(b"key", &sealed[..3]), None);
    }
}
