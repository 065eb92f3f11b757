//! Random numbers. Pure state machines never generate them.

/// Returns random bytes from the operating system.
///
/// # Errors
/// Returns an error if the system's random number generator fails.
pub(crate) fn random<const N: usize>() -> Result<[u8; N], getrandom::Error> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)?;
    Ok(bytes)
}

/// Returns a random number that need not be secret.
pub(crate) fn random_u64() -> u64 {
    // If the random number generator fails, fall back to 0. All messages then take the same route, which is
    // better than rejecting them.
    random::<8>().map(u64::from_be_bytes).unwrap_or_default()
}
