//! Resources that can be counted, such as GPUs or licences. Each *unit* has a name, and one attempt has it at a time.

use std::collections::{BTreeMap, BTreeSet};

/// The most resources that a job needs, that a node has, or that the cluster has pools of.
pub const RESOURCES_MAX: usize = 16;
/// The most units of a resource.
pub const UNITS_MAX: u32 = 1_024;
/// The resource whose units are also in `CUDA_VISIBLE_DEVICES`.
pub const GPU: &str = "gpu";

/// The names of units, by resource.
pub type Units = BTreeMap<String, Vec<String>>;
/// Numbers of units, by resource.
pub type Amounts = BTreeMap<String, u32>;

/// Checks the name of a resource. It becomes part of the name of a variable.
///
/// # Errors
/// Says which names are valid.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    let is_valid = name.starts_with(|c: char| c.is_ascii_lowercase()) && name.len() <= 32 && name.chars().all(is_plain);
    let rule = "a resource name must be 1 to 32 characters from a-z 0-9 _ and start with a letter";
    is_valid.then_some(()).ok_or_else(|| rule.to_owned())
}

/// Parses resources with spaces between them, like `gpu=0,1 licence=4`. A single number is a count of units, whose names
/// are 0, 1 and so on.
///
/// # Errors
/// Says what is wrong, in words that follow the text.
pub fn parse(text: &str) -> Result<Units, String> {
    let mut all = Units::new();
    for resource in text.split_whitespace() {
        let (name, units) =
            resource.split_once('=').ok_or("is not a valid resource; use a value such as gpu=0,1 or licence=4")?;
        check_name(name).map_err(|why| format!("is not a valid resource: {why}"))?;
        if all.insert(name.to_owned(), parse_units(name, units)?).is_some() {
            return Err(format!("contains `{name}` twice; list all its units together, as in {name}=0,1"));
        }
    }
    if all.len() > RESOURCES_MAX { Err(format!("has more than {RESOURCES_MAX} resources")) } else { Ok(all) }
}

fn parse_units(name: &str, text: &str) -> Result<Vec<String>, String> {
    let units: Vec<String> = match text.parse::<u64>() {
        Ok(0) => {
            return Err(format!("has a count of 0; for a single unit named 0, add a trailing comma: `{name}=0,`"));
        }
        Ok(count) => (0..count.min(u64::from(UNITS_MAX) + 1)).map(|number| number.to_string()).collect(),
        Err(_) => text.strip_suffix(',').unwrap_or(text).split(',').map(str::to_owned).collect(),
    };
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:".contains(c);
    if !units.iter().all(|unit| (1..=64).contains(&unit.len()) && unit.chars().all(is_plain)) {
        return Err(
            "has an invalid unit; use 1 to 64 letters, digits or - _ . / : for each unit, and separate resources with spaces"
                .into(),
        );
    }
    if units.len() > UNITS_MAX as usize || units.iter().collect::<BTreeSet<_>>().len() < units.len() {
        return Err(format!("can have at most {UNITS_MAX} units of `{name}`, without duplicates"));
    }
    Ok(units)
}

/// Returns the text that [`parse`] reads.
#[must_use]
pub fn text(all: &Units) -> String {
    let one = |(name, units): (&String, &Vec<String>)| match &units[..] {
        _ if units.iter().enumerate().all(|(at, unit)| *unit == at.to_string()) => format!("{name}={}", units.len()),
        [only] => format!("{name}={only},"),
        _ => format!("{name}={}", units.join(",")),
    };
    all.iter().map(one).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_a_count_and_a_list_has_names() {
        let all = parse("gpu=1, licence=3 port=ttyS0,ttyS1").unwrap();
        assert_eq!(all.values().map(|units| units.join(" ")).collect::<Vec<_>>(), ["1", "0 1 2", "ttyS0 ttyS1"]);
        assert_eq!(text(&all), "gpu=1, licence=3 port=ttyS0,ttyS1");
        for wrong in ["gpu", "gpu=", "gpu=0", "GPU=1", "gpu=0,0", "gpu=1 gpu=2", "gpu=0,1,licence=4", "gpu=99999999999"]
        {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
