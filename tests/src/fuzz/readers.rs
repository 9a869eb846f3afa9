//! The fuzz targets for frames, datagrams, records, job specs and the config file.

use super::Outcome;
use relais_api::{parse_job_spec, parse_job_specs};
use relais_core::election::{Election, ElectionConfig, Input as ElectionInput};
use relais_core::ledger::Ledger;
use relais_core::network::Links;
use relais_core::rows::MemoryRows;
use relais_host::config::StartConfig;
use relais_node::certificate_request::{JoinReply, JoinRequest};
use relais_node::membership::{Identity, Input, Membership};
use relais_protocol::codec;
use relais_protocol::feature::RULES;
use relais_protocol::ids::{ClusterId, Incarnation, Index, NodeId};
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::message::{
    CALL_BYTES_MAX, CONTROL_BYTES_MAX, Call, Control, ControlAnswer, DATAGRAM_BYTES_MAX, Datagram, Orders,
    OrdersAnswer, Reply, Report, ReportAnswer,
};
use relais_protocol::nodes::node::NodeFacts;
use relais_protocol::record::{BATCH_DECODE_CAP, Batch, Outcomes, Record};
use relais_protocol::time::{Mono, UnixMs};
use relais_transport::frames_in;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;

/// The longest frame.
const FRAME_BYTES_MAX: usize = 64 << 10;

/// Reads a stream of frames in chunks. The first byte is the size of the chunks.
pub(crate) fn frames(bytes: &[u8]) -> Outcome {
    let Some((step, stream)) = bytes.split_first() else { return Outcome::Refused };
    let read = frames_in(stream, usize::from(*step), FRAME_BYTES_MAX);
    let whole = frames_in(stream, stream.len(), FRAME_BYTES_MAX);
    assert_eq!(read, whole, "it matters where a stream is cut");
    let Ok(frames) = read else { return Outcome::Refused };
    let mut again = Vec::with_capacity(stream.len());
    for frame in &frames {
        let length = u32::try_from(frame.len()).expect("a frame is no longer than its cap");
        again.extend_from_slice(&length.to_be_bytes());
        again.extend_from_slice(frame);
    }
    assert_eq!(again, stream, "frames are not what was on the stream");
    Outcome::Taken
}

/// Reads the input as one datagram. A malformed one must change nothing.
pub(crate) fn datagrams(bytes: &[u8]) -> Outcome {
    let Ok(datagram) = codec::decode::<Datagram>(codec::FORMAT, bytes, DATAGRAM_BYTES_MAX) else {
        return Outcome::from(gossip(bytes.to_vec()));
    };
    assert_eq!(codec::encode(codec::FORMAT, &datagram), bytes, "a datagram is written otherwise than it was read");
    match datagram {
        Datagram::Gossip(bytes) | Datagram::Relayed { bytes, .. } => Outcome::from(gossip(bytes)),
        Datagram::Heartbeat(heartbeat) => {
            let mut election = Election::new(ElectionConfig::default(), NodeId(2), 7, Mono(0));
            drop(election.handle(Mono(1), ElectionInput::Heartbeat(heartbeat)));
            for now in [2, 500, 1_000] {
                drop(election.handle(Mono(now), ElectionInput::Tick));
            }
            Outcome::Taken
        }
        Datagram::Links(reported) => {
            let mut links = Links::default();
            links.reported(Mono(1), NodeId(1), reported);
            let _ = links.between(NodeId(1), NodeId(2));
            Outcome::Taken
        }
    }
}

/// Returns whether the gossip membership accepted the bytes.
fn gossip(bytes: Vec<u8>) -> bool {
    let me = Identity { node: NodeId(2), incarnation: Incarnation(1) };
    let mut membership = Membership::new(me, 7);
    let effects = membership.handle(Mono(1), Input::Datagram { from: NodeId(1), bytes });
    let refused = membership.refused() > 0;
    assert!(!refused || effects.is_empty(), "a refused datagram had effects: {effects:?}");
    drop(membership.handle(Mono(5_000), Input::Tick));
    !refused
}

/// Reads an encoded value. The first byte selects its type.
pub(crate) fn records(bytes: &[u8]) -> Outcome {
    let Some((kind, rest)) = bytes.split_first() else { return Outcome::Refused };
    Outcome::from(match kind % 11 {
        0 => batch(rest),
        1 => same_again::<Control>(rest, CONTROL_BYTES_MAX),
        2 => same_again::<ControlAnswer>(rest, CONTROL_BYTES_MAX),
        3 => same_again::<Orders>(rest, CALL_BYTES_MAX),
        4 => same_again::<OrdersAnswer>(rest, CALL_BYTES_MAX),
        5 => same_again::<Report>(rest, CALL_BYTES_MAX),
        6 => same_again::<ReportAnswer>(rest, CALL_BYTES_MAX),
        7 => same_again::<Call>(rest, CALL_BYTES_MAX),
        8 => same_again::<Reply>(rest, CALL_BYTES_MAX),
        9 => same_again::<Outcomes>(rest, CALL_BYTES_MAX),
        _ => same_again::<JoinRequest>(rest, CONTROL_BYTES_MAX) || same_again::<JoinReply>(rest, CONTROL_BYTES_MAX),
    })
}

/// Checks that a value survives writing and reading. Returns whether it could be read.
fn same_again<T: Serialize + DeserializeOwned>(bytes: &[u8], cap: usize) -> bool {
    let Ok(value) = codec::decode::<T>(codec::FORMAT, bytes, cap) else { return false };
    let written = codec::encode(codec::FORMAT, &value);
    let again: T = codec::decode(codec::FORMAT, &written, cap).expect("what was written is read");
    assert_eq!(codec::encode(codec::FORMAT, &again), written, "written otherwise the second time");
    true
}

/// Applies a batch to two equal ledgers, and checks that they stay equal, whatever term proposed it.
fn batch(bytes: &[u8]) -> bool {
    if !same_again::<Batch>(bytes, BATCH_DECODE_CAP) {
        return false;
    }
    let Ok(mut batch) = codec::decode::<Batch>(codec::FORMAT, bytes, BATCH_DECODE_CAP) else { return false };
    let (mut one, mut other) = (ledger(), ledger());
    let effects = [one.apply(Index(2), bytes), other.apply(Index(2), bytes)];
    assert_eq!(effects[0].outcomes, effects[1].outcomes);
    (batch.generation, batch.epoch) = (one.dispatcher_term().generation, one.dispatcher_term().epoch);
    let effects = [one.apply_batch(Index(3), batch.clone()), other.apply_batch(Index(3), batch)];
    assert_eq!(effects[0].outcomes, effects[1].outcomes);
    assert!(one.drain_changes().iter().eq(other.drain_changes().iter()), "equal entries have changed different rows");
    true
}

/// Returns a ledger with a dispatcher and a worker.
fn ledger() -> Ledger {
    let mut ledger = Ledger::new(Arc::new(MemoryRows::default()));
    let facts = NodeFacts { name: "n1".to_owned(), slots: 2, ..NodeFacts::default() };
    let first = vec![
        Record::Bootstrap { cluster: ClusterId(9), name: "n1".to_owned() },
        Record::Promote { node: NodeId(1), incarnation: Incarnation(1) },
    ];
    for (index, records) in
        [first, vec![Record::NodeUp { node: NodeId(1), incarnation: Incarnation(1), facts: Box::new(facts) }]]
            .into_iter()
            .enumerate()
    {
        let dispatcher_term = ledger.dispatcher_term();
        let batch = Batch {
            rules: RULES,
            generation: dispatcher_term.generation,
            epoch: dispatcher_term.epoch,
            stamp: UnixMs(1_000),
            records,
        };
        drop(ledger.apply_batch(Index(index as u64), batch));
    }
    ledger
}

/// The largest size of a validated spec.
const SPEC_BYTES_MAX: usize = 4 << 20;

/// Reads job specs. The first byte selects one spec, an array, or one spec per line.
pub(crate) fn jobs(bytes: &[u8]) -> Outcome {
    let Some((way, body)) = bytes.split_first() else { return Outcome::Refused };
    if way.is_multiple_of(3) {
        let one = parse_job_spec(body);
        assert_eq!(one, parse_job_spec(body), "the same body is read in two ways");
        return Outcome::from(holds(&one));
    }
    match parse_job_specs(body, way % 3 == 2) {
        Ok(items) => Outcome::from(items.iter().filter(|item| holds(item)).count() > 0),
        Err(problem) => Outcome::from(is_problem(&problem)),
    }
}

/// Checks that a valid spec survives the codec, and that an error is a problem document. Returns whether it is a spec.
fn holds(item: &Result<JobSpec, String>) -> bool {
    match item {
        Ok(spec) => {
            let written = codec::encode(codec::FORMAT, spec);
            let read: JobSpec = codec::decode(codec::FORMAT, &written, SPEC_BYTES_MAX).expect("a checked spec is read");
            assert_eq!(read, *spec, "a checked spec comes back otherwise");
            assert!(serde_json::from_str::<Value>(&spec.payload).is_ok(), "a checked payload is no JSON");
            true
        }
        Err(problem) => is_problem(problem),
    }
}

/// Checks a problem document, and returns `false`.
fn is_problem(text: &str) -> bool {
    let problem: Value = serde_json::from_str(text).expect("a problem is JSON");
    let status = problem["status"].as_u64().expect("a problem has a status");
    assert!((400..500).contains(&status), "a body made the server fail: {text}");
    false
}

/// Reads the input as a config file.
pub(crate) fn config(bytes: &[u8]) -> Outcome {
    let Ok(text) = std::str::from_utf8(bytes) else { return Outcome::Refused };
    let path = Path::new("relais.toml");
    match StartConfig::of_file(path, text, "host") {
        Ok(config) => {
            assert_eq!(StartConfig::of_file(path, text, "host").ok(), Some(config), "one file is read in two ways");
            Outcome::Taken
        }
        Err(error) => {
            assert!(!error.to_string().is_empty(), "a refusal without a word");
            Outcome::Refused
        }
    }
}
