//! Memory sizes and CPU amounts in text form, such as `512MiB` or `1.5` cores. They are stored as whole bytes and
//! thousandths of a core, so that sums are exact.

/// The largest size that is accepted: 1 EiB.
pub const BYTES_MAX: u64 = 1 << 60;
/// The most CPU, in thousandths of a core, that a node can offer or a job can request.
pub const CPU_MILLIS_MAX: u32 = 65_536_000;

const UNITS: [(&str, u32); 4] = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];

/// Parses a size such as `4096`, `512KiB`, `64MiB`, `1.5GiB` or `2TiB` into bytes. `G`, `GB`, `Gi` and `GiB` are the same
/// in upper and lower case, as for Docker: units are powers of 1024.
///
/// # Errors
/// Returns an error message that follows the quoted text.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    let shape = || "is not a size; use a value such as 64MiB (KiB, MiB, GiB, TiB, or plain bytes)".to_owned();
    let (number, unit) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len()));
    let shift = shift_of(unit).ok_or_else(shape)?;
    let thousandths = parse_thousandths(number.trim()).filter(|n| shift > 0 || n % 1_000 == 0);
    let bytes = (u128::from(thousandths.ok_or_else(shape)?) << shift) / 1_000;
    u64::try_from(bytes).ok().filter(|bytes| *bytes <= BYTES_MAX).ok_or_else(|| "is more than 1024 PiB".to_owned())
}

/// The power of two that a unit stands for.
fn shift_of(unit: &str) -> Option<u32> {
    match unit.trim_end().to_ascii_lowercase().as_str() {
        "" | "b" => Some(0),
        "k" | "kb" | "ki" | "kib" => Some(10),
        "m" | "mb" | "mi" | "mib" => Some(20),
        "g" | "gb" | "gi" | "gib" => Some(30),
        "t" | "tb" | "ti" | "tib" => Some(40),
        _ => None,
    }
}

/// Parses a number of cores such as `2` or `0.25` into thousandths.
///
/// # Errors
/// Returns an error message that follows the quoted text.
pub fn parse_cores(text: &str) -> Result<u32, String> {
    let thousandths = parse_thousandths(text).and_then(|n| u32::try_from(n).ok());
    thousandths.filter(|n| *n <= CPU_MILLIS_MAX).ok_or_else(|| {
        "is not a valid number of cores; use a value such as 2 or 0.25 (0 to 65536, with at most three decimal places)".to_owned()
    })
}

/// Parses `12` or `12.345`, without a sign, into thousandths.
fn parse_thousandths(text: &str) -> Option<u64> {
    let (whole, part) = text.split_once('.').unwrap_or((text, "0"));
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    if !digits(whole) || !digits(part) || part.len() > 3 {
        return None;
    }
    let part: u64 = format!("{part:0<3}").parse().ok()?;
    whole.parse::<u64>().ok()?.checked_mul(1_000)?.checked_add(part)
}

/// Formats a size exactly, as [`parse_bytes`] accepts it: `512MiB`.
#[must_use]
pub fn bytes_text(bytes: u64) -> String {
    let whole = UNITS.iter().find(|(_, shift)| bytes > 0 && bytes.trailing_zeros() >= *shift);
    whole.map_or_else(|| bytes.to_string(), |(unit, shift)| format!("{}{unit}", bytes >> shift))
}

/// Formats a size for display, truncated to one decimal: `23.4 GiB`.
#[must_use]
pub fn rough_bytes_text(bytes: u64) -> String {
    let Some((unit, shift)) = UNITS.iter().find(|(_, shift)| bytes >> shift > 0) else { return format!("{bytes} B") };
    let tenths = (u128::from(bytes) * 10) >> shift;
    if tenths % 10 == 0 { format!("{} {unit}", tenths / 10) } else { format!("{}.{} {unit}", tenths / 10, tenths % 10) }
}

/// Formats thousandths of a core as cores: `1.5`.
#[must_use]
pub fn cores_text(millis: u32) -> String {
    let text = format!("{}.{:03}", millis / 1_000, millis % 1_000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_round_trip_through_text() {
        let table = [
            ("0", 0),
            ("4096", 4_096),
            ("1KiB", 1 << 10),
            ("512MiB", 512 << 20),
            ("512 MiB", 512 << 20),
            ("1.5GiB", 3 << 29),
            ("0.001KiB", 1),
            ("2TiB", 2 << 40),
            ("1048576TiB", BYTES_MAX),
            ("2G", 2 << 30),
            ("2GB", 2 << 30),
            ("2Gi", 2 << 30),
            ("512m", 512 << 20),
            ("1.5 gb", 3 << 29),
            ("64kib", 64 << 10),
            ("2048B", 2_048),
            (" 64MiB ", 64 << 20),
        ];
        for (text, bytes) in table {
            assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
            assert_eq!(parse_bytes(&bytes_text(bytes)), Ok(bytes), "{text}");
        }
        for bad in [
            "",
            "MiB",
            "-1MiB",
            "1.5",
            "1.MiB",
            ".5MiB",
            "1.2345GiB",
            "1,024",
            "1X",
            "1GiBs",
            "1e3",
            "1048577TiB",
            "½GiB",
            "+1",
        ] {
            assert!(parse_bytes(bad).is_err(), "{bad}");
        }
        assert_eq!(
            (bytes_text(512 << 20), bytes_text(1_000), bytes_text(0)),
            ("512MiB".into(), "1000".into(), "0".into())
        );
        assert_eq!(rough_bytes_text((24 << 30) - 1), "23.9 GiB");
        assert_eq!((rough_bytes_text(24 << 30), rough_bytes_text(9)), ("24 GiB".into(), "9 B".into()));
    }

    #[test]
    fn cores_round_trip_through_text() {
        for (text, millis) in [("0", 0), ("1", 1_000), ("0.25", 250), ("1.5", 1_500), ("16.001", 16_001)] {
            assert_eq!((parse_cores(text), cores_text(millis)), (Ok(millis), text.to_owned()));
        }
        for bad in ["", "-1", "1.0005", "65537", "one", "1e3", "1,5"] {
            assert!(parse_cores(bad).is_err(), "{bad}");
        }
    }
}
