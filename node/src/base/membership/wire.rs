//! The encoding of gossip datagrams. Each item has its length in front, in one byte.
//!
//! ```text
//! header | count: u16 | member × count | (length: u16, update)…
//! ```
//!
//! [`inspect`] decodes a whole datagram before the library sees any of it. The library applies the first half before it
//! decodes the second, but a malformed datagram must change nothing.

use super::node_status::StatusUpdate;
use super::peer::Peer;
use bytes::{Buf, BufMut};
use foca::{Header, Member, Message};
use relais_protocol::codec::{self, CodecError};
use relais_protocol::ids::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Size limit of a gossip datagram. With its own envelope, or with that of a relaying node, it fits into a datagram of
/// the transport.
pub(super) const PACKET_BYTES_MAX: usize = relais_transport::DATAGRAM_BYTES_MAX - 30;
/// Size limit of a header or of a member.
const ITEM_BYTES_MAX: usize = 128;

/// Why a datagram can't be decoded, or an item can't be encoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum WireError {
    /// An item can't be decoded.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The datagram ends within an item, or continues after the last one.
    #[error("the datagram is truncated or has trailing bytes")]
    WrongLength,
    /// The datagram is too long.
    #[error("the datagram is {0} bytes, which exceeds the limit")]
    TooLong(usize),
    /// The item does not fit into the rest of the datagram.
    #[error("the item does not fit into the datagram")]
    Full,
}

/// The codec for the gossip library.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wire;

fn put<T: Serialize>(item: &T, mut buf: impl BufMut) -> Result<(), WireError> {
    let bytes = codec::encode(codec::FORMAT, item);
    let length = u8::try_from(bytes.len()).map_err(|_| WireError::Full)?;
    if buf.remaining_mut() < bytes.len() + 1 {
        return Err(WireError::Full);
    }
    buf.put_u8(length);
    buf.put_slice(&bytes);
    Ok(())
}

fn take<T: DeserializeOwned>(mut buf: impl Buf) -> Result<T, WireError> {
    if !buf.has_remaining() {
        return Err(WireError::WrongLength);
    }
    let length = usize::from(buf.get_u8());
    let item = buf.chunk().get(..length).ok_or(WireError::WrongLength)?;
    let value = codec::decode(codec::FORMAT, item, ITEM_BYTES_MAX)?;
    buf.advance(length);
    Ok(value)
}

impl foca::Codec<Peer> for Wire {
    type Error = WireError;

    fn encode_header(&mut self, header: &Header<Peer>, buf: impl BufMut) -> Result<(), WireError> {
        put(header, buf)
    }

    fn decode_header(&mut self, buf: impl Buf) -> Result<Header<Peer>, WireError> {
        take(buf)
    }

    fn encode_member(&mut self, member: &Member<Peer>, buf: impl BufMut) -> Result<(), WireError> {
        put(member, buf)
    }

    fn decode_member(&mut self, buf: impl Buf) -> Result<Member<Peer>, WireError> {
        take(buf)
    }
}

/// A well-formed datagram.
#[derive(Debug)]
pub(super) struct Packet<'a> {
    /// Sender, receiver and kind of the message.
    pub(super) header: Header<Peer>,
    /// The news about members; `None` if this kind of message has no such list.
    members: Option<Vec<Member<Peer>>>,
    /// The status updates in it, each with its encoding.
    pub(super) updates: Vec<(StatusUpdate, &'a [u8])>,
}

/// Returns a datagram with only the news about the nodes that `keep` accepts.
pub(super) fn filter(bytes: &[u8], keep: impl Fn(NodeId) -> bool) -> Result<Vec<u8>, WireError> {
    let Packet { header, members, updates } = inspect(bytes)?;
    let mut kept = Vec::with_capacity(bytes.len());
    put(&header, &mut kept)?;

    if let Some(mut members) = members {
        members.retain(|member| keep(member.id().node));
        kept.put_u16(members.len() as u16);
        members.iter().try_for_each(|member| put(member, &mut kept))?;
    }
    for (_, encoded) in updates.iter().filter(|(update, _)| keep(update.node)) {
        kept.put_u16(encoded.len() as u16);
        kept.put_slice(encoded);
    }
    Ok(kept)
}

/// Decodes a whole datagram.
pub(super) fn inspect(bytes: &[u8]) -> Result<Packet<'_>, WireError> {
    if bytes.len() > PACKET_BYTES_MAX {
        return Err(WireError::TooLong(bytes.len()));
    }
    let mut rest = bytes;
    let header: Header<Peer> = take(&mut rest)?;
    let members = match header.message {
        Message::Announce | Message::TurnUndead if rest.is_empty() => None,
        Message::Announce | Message::TurnUndead => return Err(WireError::WrongLength),
        Message::Broadcast => None,
        _ => {
            let count = rest.try_get_u16().map_err(|_| WireError::WrongLength)?;
            Some((0..count).map(|_| take(&mut rest)).collect::<Result<_, _>>()?)
        }
    };
    let mut updates = Vec::new();
    while !rest.is_empty() {
        let length = usize::from(rest.try_get_u16().map_err(|_| WireError::WrongLength)?);
        let (update, after) = rest.split_at_checked(length).ok_or(WireError::WrongLength)?;
        updates.push((StatusUpdate::read(update)?, update));
        rest = after;
    }
    Ok(Packet { header, members, updates })
}
