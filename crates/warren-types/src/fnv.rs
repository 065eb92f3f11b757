//! FNV-1a hashes. They are stored and compared between nodes, so they must be the same in every release.

macro_rules! fnv1a {
    ($name:ident, $width:ty, $basis:literal, $prime:literal) => {
        /// Hashes a sequence of bytes. A larger value can serve as a separator.
        pub fn $name(input: impl IntoIterator<Item = impl Into<$width>>) -> $width {
            input.into_iter().fold($basis, |hash: $width, byte| (hash ^ byte.into()).wrapping_mul($prime))
        }
    };
}

fnv1a!(hash32, u32, 0x811c_9dc5, 0x0100_0193);
fnv1a!(hash64, u64, 0xcbf2_9ce4_8422_2325, 0x0100_0000_01b3);
fnv1a!(hash128, u128, 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d, 0x0100_0000_0000_0000_0000_013b);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_match_the_published_test_vectors() {
        assert_eq!(hash32(*b"foobar"), 0xbf9c_f968);
        assert_eq!(hash64(*b"foobar"), 0x8594_4171_f739_67e8);
        assert_eq!(hash128(*b"foobar"), 0x343e_1662_793c_64bf_6f0d_3597_ba44_6f18);
    }
}
