//! Sizes in bytes, written with a unit.

/// Parses an integer with an optional unit. As in RabbitMQ, k, M, G and T are powers of 1000, and Ki, Mi, Gi and
/// Ti are powers of 1024. A `B` may follow.
///
/// # Errors
/// Returns a message if the text is not a size, or if the size does not fit in 64 bits.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let split = text.find(|c: char| !c.is_ascii_digit() && c != '_').unwrap_or(text.len());
    let (number, unit) = text.split_at(split);
    let wrong = || format!("{text:?} is not a size such as 50MB or 2GiB");
    let number = number.replace('_', "").parse::<u64>().map_err(|_| wrong())?;
    let factor: u64 = match unit.trim().trim_end_matches(['b', 'B']).to_ascii_lowercase().as_str() {
        "" => 1,
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "t" => 1_000_000_000_000,
        "ki" => 1 << 10,
        "mi" => 1 << 20,
        "gi" => 1 << 30,
        "ti" => 1 << 40,
        _ => return Err(wrong()),
    };
    number.checked_mul(factor).ok_or_else(wrong)
}
