//! A seeded random number generator, and the mutations: flipped bits, boundary values, and ranges
//! that are moved, deleted or repeated.

/// A deterministic random number generator (SplitMix64).
pub struct Rng(u64);

impl Rng {
    /// Creates a generator with this seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns the next random number.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a random number below `limit`, or 0 if `limit` is 0.
    pub fn below(&mut self, limit: usize) -> usize {
        let limit = u64::try_from(limit).unwrap_or(u64::MAX).max(1);
        usize::try_from(self.next_u64() % limit).unwrap_or(0)
    }
}

/// Maximum size of an input, in bytes.
const MAX: usize = 64 * 1024;
/// Byte values that often trigger decoder bugs.
const BOUNDARY_BYTES: [u8; 8] = [0x00, 0x01, 0x7f, 0x80, 0xff, 0xce, 0x41, 0x46];

/// Generates an input: usually a mutated seed, and occasionally random bytes.
pub fn generate_input(seeds: &[Vec<u8>], rng: &mut Rng) -> Vec<u8> {
    if seeds.is_empty() || rng.below(50) == 0 {
        let length = rng.below(300);
        return (0..length).map(|_| rng.next_u64().to_le_bytes()[0]).collect();
    }
    let mut bytes = seeds.get(rng.below(seeds.len())).cloned().unwrap_or_default();
    for _ in 0..=rng.below(6) {
        mutate_once(&mut bytes, seeds, rng);
    }
    bytes.truncate(MAX);
    bytes
}

fn mutate_once(bytes: &mut Vec<u8>, seeds: &[Vec<u8>], rng: &mut Rng) {
    let length = bytes.len();
    let at = rng.below(length);
    let until = at + rng.below((length - at).min(64) + 1);
    match rng.below(9) {
        0 => {
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= 1 << rng.below(8);
            }
        }
        1 => {
            if let Some(byte) = bytes.get_mut(at) {
                *byte = BOUNDARY_BYTES.get(rng.below(BOUNDARY_BYTES.len())).copied().unwrap_or(0);
            }
        }
        // Overwrite an integer with a boundary value or a plausible length.
        2 => {
            let width = 1 << rng.below(4);
            let edge =
                [0, u64::MAX, 1, u64::MAX >> 1, length as u64, (length as u64).wrapping_sub(at as u64)];
            let number = edge.get(rng.below(edge.len())).copied().unwrap_or(0).to_be_bytes();
            for (byte, new) in bytes.iter_mut().skip(at).zip(number.iter().skip(8 - width)) {
                *byte = *new;
            }
        }
        3 => bytes.truncate(at),
        4 => {
            bytes.drain(at..until);
        }
        5 => {
            let piece: Vec<u8> = bytes.get(at..until).unwrap_or_default().to_vec();
            for _ in 0..=rng.below(40) {
                bytes.splice(at..at, piece.iter().copied());
                if bytes.len() > MAX {
                    break;
                }
            }
        }
        6 => {
            let other = seeds.get(rng.below(seeds.len())).map(Vec::as_slice).unwrap_or_default();
            let from = rng.below(other.len());
            bytes.splice(at..until, other.iter().skip(from).copied());
        }
        7 => {
            let other = rng.below(length);
            if at < length && other < length {
                bytes.swap(at, other);
            }
        }
        _ => {
            let new = (0..=rng.below(8)).map(|_| rng.next_u64().to_le_bytes()[0]).collect::<Vec<_>>();
            bytes.splice(at..at, new);
        }
    }
}
