//! Decodes server-sent events as their bytes arrive.

use crate::shared::failure::Failure;
use sse_core::{MessageEvent, SseDecoder, SseEvent};
use std::num::NonZeroUsize;

pub(crate) fn decoder() -> SseDecoder {
    SseDecoder::with_limit(const { NonZeroUsize::new(8 << 20).unwrap() })
}

/// Returns the events that these bytes complete.
pub(crate) fn decode(decoder: &mut SseDecoder, mut bytes: &[u8]) -> Result<Vec<MessageEvent>, Failure> {
    const TOO_LONG: &str =
        "an event in the stream is longer than 8 MiB; check that the address points to a Relais node";
    let mut events = Vec::new();
    while let Some(decoded) = decoder.next(&mut bytes) {
        if let SseEvent::Message(event) = decoded.map_err(|_| Failure::Local(TOO_LONG.to_owned()))? {
            events.push(event);
        }
    }
    Ok(events)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_event_is_an_error() {
        let mut decoder = decoder();
        assert_eq!(decode(&mut decoder, b"data: x\n\ndata: ").ok().map(|events| events.len()), Some(1));
        assert!(decode(&mut decoder, &vec![b'x'; 9 << 20]).is_err());
    }
}
