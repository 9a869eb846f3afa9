//! Frames on a stream: a length (`u32`, big-endian), followed by that number of bytes.
//!
//! The length is checked against the limit of the stream's purpose before any memory is allocated. Buffers grow only
//! with the bytes that have arrived.

use super::Purpose;
use bytes::{Buf, Bytes, BytesMut};
use quinn::{RecvStream, SendStream};

/// The bytes of the length in front of each frame.
pub(crate) const HEADER_BYTES: usize = 4;
const READ_MAX: usize = 256 * 1024;

/// The reasons why a frame could not be sent or received. The stream can't be used any more.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame is longer than its purpose allows. Nothing was allocated or sent.
    #[error("a frame of {bytes} bytes exceeds the limit of {max}")]
    TooBig {
        /// The length of the frame.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// The stream ended within a frame, or an earlier send was cancelled within a frame.
    #[error("the stream ended in the middle of a frame")]
    Truncated,
    /// The peer reset the stream, or the connection is lost.
    #[error("the stream was lost: {0}")]
    Lost(String),
}

/// The sending half of a framed stream. Dropping it ends the stream.
#[derive(Debug)]
pub struct FrameSender {
    stream: SendStream,
    max: usize,
    within_frame: bool,
}

/// The receiving half of a framed stream.
#[derive(Debug)]
pub struct FrameReceiver {
    stream: RecvStream,
    frames: FrameDecoder,
}

impl FrameSender {
    pub(crate) fn new(stream: SendStream, purpose: Purpose) -> Self {
        Self::limited(stream, purpose.frame_bytes_max())
    }

    pub(crate) fn limited(stream: SendStream, max: usize) -> Self {
        Self { stream, max, within_frame: false }
    }

    /// Sends one frame. Returns when the frame is handed over to the connection, whose buffer is bounded.
    ///
    /// Not cancel safe: if the future is dropped early, the stream is broken and later calls return
    /// [`FrameError::Truncated`].
    ///
    /// # Errors
    /// See [`FrameError`].
    pub async fn send(&mut self, frame: Bytes) -> Result<(), FrameError> {
        if self.within_frame {
            return Err(FrameError::Truncated);
        }
        let header = header(frame.len(), self.max)?;
        self.within_frame = true;
        let mut parts = [Bytes::copy_from_slice(&header), frame];
        self.stream.write_all_chunks(&mut parts).await.map_err(|e| FrameError::Lost(e.to_string()))?;
        self.within_frame = false;
        Ok(())
    }

    /// Ends the stream. Frames that were sent before still arrive.
    pub fn finish(&mut self) {
        let _ = self.stream.finish();
    }

    /// Resets the stream. The peer's receiver returns an error.
    pub fn abort(&mut self) {
        let _ = self.stream.reset(quinn::VarInt::from_u32(0));
    }

    /// Completes when the peer stops reading or the connection is lost.
    pub async fn closed(&mut self) {
        let _ = self.stream.stopped().await;
    }
}

impl FrameReceiver {
    pub(crate) fn new(stream: RecvStream, purpose: Purpose) -> Self {
        Self::limited(stream, purpose.frame_bytes_max())
    }

    pub(crate) fn limited(stream: RecvStream, max: usize) -> Self {
        Self { stream, frames: FrameDecoder::new(max) }
    }

    /// Returns the next frame, or `None` when the peer has finished the stream. Cancel safe.
    ///
    /// # Errors
    /// See [`FrameError`].
    pub async fn next(&mut self) -> Result<Option<Bytes>, FrameError> {
        loop {
            if let Some(frame) = self.frames.next()? {
                return Ok(Some(frame));
            }
            match self.stream.read_chunk(READ_MAX, true).await {
                Ok(Some(chunk)) => self.frames.feed(chunk.bytes),
                Ok(None) if self.frames.is_between_frames() => return Ok(None),
                Ok(None) => return Err(FrameError::Truncated),
                Err(e) => return Err(FrameError::Lost(e.to_string())),
            }
        }
    }
}

/// Returns the length prefix of a frame.
pub(crate) fn header(bytes: usize, max: usize) -> Result<[u8; HEADER_BYTES], FrameError> {
    let length = u32::try_from(bytes).ok().filter(|_| bytes <= max);
    length.map(u32::to_be_bytes).ok_or(FrameError::TooBig { bytes, max })
}

/// Decodes the frames in `bytes`, fed to the decoder in chunks of `step` bytes. Each frame may have up to `max` bytes.
/// For tests: it runs the decoder of a stream without a stream.
///
/// # Errors
/// If a frame is longer than `max`, or `bytes` ends within a frame.
pub fn frames_in(bytes: &[u8], step: usize, max: usize) -> Result<Vec<Bytes>, FrameError> {
    let (mut decoder, mut frames) = (FrameDecoder::new(max), Vec::new());
    for chunk in bytes.chunks(step.max(1)) {
        decoder.feed(Bytes::copy_from_slice(chunk));
        while let Some(frame) = decoder.next()? {
            frames.push(frame);
        }
    }
    if decoder.is_between_frames() { Ok(frames) } else { Err(FrameError::Truncated) }
}

/// Decodes frames from chunks of any size.
#[derive(Debug)]
pub(crate) struct FrameDecoder {
    max: usize,
    /// Bytes that have arrived and are not decoded yet.
    chunk: Bytes,
    header: BytesMut,
    /// The length of the current frame, once it is known.
    length: Option<usize>,
    body: BytesMut,
}

impl FrameDecoder {
    pub(crate) fn new(max: usize) -> Self {
        Self { max, chunk: Bytes::new(), header: BytesMut::new(), length: None, body: BytesMut::new() }
    }

    /// Adds the next chunk. Call it only after [`FrameDecoder::next`] has returned `None`.
    pub(crate) fn feed(&mut self, chunk: Bytes) {
        assert!(self.chunk.is_empty(), "the previous chunk is not decoded yet");
        self.chunk = chunk;
    }

    pub(crate) fn next(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some(length) = self.length()? else { return Ok(None) };
        // Copied even if the chunk holds the whole frame: a slice would keep the buffer of the whole packet in memory.
        let take = (length - self.body.len()).min(self.chunk.len());
        self.body.extend_from_slice(&self.chunk[..take]);
        self.chunk.advance(take);
        if self.body.len() < length {
            return Ok(None);
        }
        self.length = None;
        Ok(Some(std::mem::take(&mut self.body).freeze()))
    }

    pub(crate) fn is_between_frames(&self) -> bool {
        self.length.is_none() && self.header.is_empty() && self.chunk.is_empty()
    }

    fn length(&mut self) -> Result<Option<usize>, FrameError> {
        if self.length.is_some() {
            return Ok(self.length);
        }
        let take = (HEADER_BYTES - self.header.len()).min(self.chunk.len());
        self.header.extend_from_slice(&self.chunk[..take]);
        self.chunk.advance(take);
        if self.header.len() < HEADER_BYTES {
            return Ok(None);
        }
        let bytes = self.header.get_u32() as usize;
        self.header.clear();
        if bytes > self.max {
            return Err(FrameError::TooBig { bytes, max: self.max });
        }
        self.length = Some(bytes);
        Ok(self.length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_decoded_from_chunks_of_any_size() {
        let frames: Vec<Vec<u8>> = [0usize, 1, 5, 300].iter().map(|n| vec![7; *n]).collect();
        let mut wire = Vec::new();
        for frame in &frames {
            wire.extend_from_slice(&header(frame.len(), 300).unwrap());
            wire.extend_from_slice(frame);
        }
        for step in 1..wire.len() {
            let (mut decoder, mut out) = (FrameDecoder::new(300), Vec::new());
            for chunk in wire.chunks(step) {
                decoder.feed(Bytes::copy_from_slice(chunk));
                while let Some(frame) = decoder.next().unwrap() {
                    out.push(frame.to_vec());
                }
            }
            assert_eq!(out, frames, "chunks of {step}");
            assert!(decoder.is_between_frames());
        }
    }

    #[test]
    fn a_frame_over_the_limit_is_refused_before_memory_is_allocated() {
        assert!(matches!(header(301, 300), Err(FrameError::TooBig { bytes: 301, max: 300 })));
        let mut decoder = FrameDecoder::new(300);
        decoder.feed(Bytes::from_static(&[0xff, 0xff, 0xff, 0xff, 1, 2, 3]));
        assert!(matches!(decoder.next(), Err(FrameError::TooBig { max: 300, .. })));
        assert_eq!(decoder.body.capacity(), 0);
        // A length within the limit allocates no more than the bytes that have arrived.
        let mut decoder = FrameDecoder::new(20 << 20);
        decoder.feed(Bytes::copy_from_slice(&(20u32 << 20).to_be_bytes()));
        assert!(decoder.next().unwrap().is_none());
        assert!(decoder.body.capacity() < 1024 && !decoder.is_between_frames());
    }
}
