//! Finds job ids in responses without parsing their JSON, because the client shares the CPU with the cluster that it measures.

const ID_CHARS: usize = 36;

/// Returns the job ids in a response body, in order.
pub fn ids_in(mut body: &[u8]) -> impl Iterator<Item = u128> {
    const FIELD: &[u8] = b"\"id\":\"";
    std::iter::from_fn(move || {
        let at = body.windows(FIELD.len()).position(|six| six == FIELD)? + FIELD.len();
        let id = parse_id(body.get(at..at + ID_CHARS)?)?;
        body = &body[at + ID_CHARS..];
        Some(id)
    })
}

/// Parses an id in its usual form, with dashes.
#[must_use]
pub fn parse_id(text: &[u8]) -> Option<u128> {
    let mut digits = text.iter().filter(|byte| **byte != b'-');
    let id = digits
        .by_ref()
        .take(32)
        .try_fold(0u128, |id, byte| Some(id << 4 | u128::from(char::from(*byte).to_digit(16)?)))?;
    (text.len() == ID_CHARS && digits.next().is_none()).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_found_in_order() {
        let one = "00000000-0000-7000-8000-0000000000ff";
        let two = "00000000-0000-7000-8000-000000000100";
        let body = format!("{{\"results\":[{{\"status\":201,\"id\":\"{one}\"}},{{\"status\":201,\"id\":\"{two}\"}}]}}");
        let low: Vec<u128> = ids_in(body.as_bytes()).map(|id| id & 0xffff).collect();
        assert_eq!(low, [0xff, 0x100]);
        assert_eq!(parse_id(b"00000000-0000-7000-8000-00000000zzzz"), None);
    }
}
