//! Parses `rabbitmqadmin.conf`, which is INI for version 1 and TOML for version 2.

use std::collections::BTreeMap;

/// The keys of one section, with their values.
pub type Section = BTreeMap<String, String>;

/// Parses a file in either format into its sections.
///
/// # Errors
/// Returns the number of the first invalid line. Its text is left out, because it may hold a password.
pub fn parse(text: &str) -> Result<BTreeMap<String, Section>, usize> {
    let Ok(sections) = toml::from_str::<BTreeMap<String, toml::Table>>(text) else { return parse_ini(text) };
    let entry = |(key, value): (String, toml::Value)| {
        (key, value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    };
    Ok(sections.into_iter().map(|(name, table)| (name, table.into_iter().map(entry).collect())).collect())
}

fn parse_ini(text: &str) -> Result<BTreeMap<String, Section>, usize> {
    let mut sections = BTreeMap::<String, Section>::new();
    let mut current = None;
    for (number, line) in (1_usize..).zip(text.lines().map(str::trim)) {
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            current = Some(sections.entry(name.to_owned()).or_default());
        } else if !line.is_empty() && !line.starts_with(['#', ';']) {
            let (section, (key, value)) = current.as_mut().zip(line.split_once(['=', ':'])).ok_or(number)?;
            // Python's parser requires a percent sign to be doubled.
            section.insert(key.trim().to_lowercase(), value.trim().replace("%%", "%"));
        }
    }
    Ok(sections)
}
