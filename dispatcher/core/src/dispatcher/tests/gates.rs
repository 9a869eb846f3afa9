//! What the dispatcher refuses: leases without a majority, records that a node can't read, and nodes that are too old.

use super::*;
use relais_protocol::access::document::{DocumentChange, DocumentKind};
use relais_protocol::access::token::Token;
use relais_protocol::codec;
use relais_protocol::feature::RULES;
use relais_protocol::jobs::job_checkpoint::JobCheckpoint;
use relais_protocol::message::Report;
use relais_protocol::nodes::node::NodeFacts;
use relais_protocol::reason::why;
use relais_protocol::schedules::schedule::ScheduleName;
use serde::de::DeserializeOwned;

impl Fixture {
    /// Sends a report of the first node, and returns the lease that it gets.
    fn lease_of_version(&mut self, version: &str) -> Option<u64> {
        let facts = NodeFacts { name: "n1".into(), slots: 1, version: version.into(), ..NodeFacts::default() };
        let report = Report {
            dispatcher_term: self.ledger.dispatcher_term(),
            node: NodeId(1),
            incarnation: Incarnation(1),
            sent_at: Mono(self.ms),
            running: Some(Vec::new()),
            finished: Vec::new(),
            facts: Some(Box::new(facts)),
            leaving: false,
            goodbye: false,
        };
        self.effects.clear();
        self.input(Input::Report(Ticket(9), Box::new(report)));
        match self.effects[..] {
            [Effect::Answer(_, ReportAnswer::Taken { lease_ms, .. } | ReportAnswer::Renewed { lease_ms, .. })] => {
                Some(lease_ms)
            }
            [Effect::Answer(_, ReportAnswer::Busy)] => None,
            _ => panic!("{:?}", self.effects),
        }
    }

    fn rejection_of(&mut self, record: Record) -> Option<Rejection> {
        self.effects.clear();
        self.input(Input::Propose(Ticket(7), vec![Record::Tick, record]));
        self.effects.iter().find_map(|effect| if let Effect::Reply(_, Err(why)) = effect { Some(*why) } else { None })
    }
}

#[test]
fn a_lease_counts_from_the_last_proof_of_a_majority() {
    let mut fixture = Fixture::new();
    let version = env!("CARGO_PKG_VERSION");
    fixture.lease_of_version(version);
    fixture.core.proof = MajorityProof::default();
    fixture.input(Input::MajorityHeard(Mono(fixture.ms)));
    for (later, lease) in [(500, Some(3_000)), (1_000, Some(2_000)), (600, None)] {
        fixture.ms += later;
        assert_eq!(fixture.lease_of_version(version), lease);
    }
    assert_eq!(fixture.rejection_of(Record::Tick), None);
    assert_eq!(fixture.lease_of_version(version), Some(3_000), "a commit is a proof, too");
}

/// Returns a value of each variant of an enum, from the position `first` on. All its numbers are 0, and its texts and lists are
/// empty. The values are decoded, so a variant that is added later is among them.
fn variants<T: DeserializeOwned>(first: u32) -> Vec<T> {
    let decode = |tag: u32, zeros: usize| {
        codec::decode(codec::FORMAT, &[&[codec::FORMAT][..], &tag.to_le_bytes(), &vec![0; zeros]].concat(), 1 << 10)
    };
    let exists = |tag: &u32| !decode(*tag, 0).is_err_and(|error| error.to_string().contains("variant index"));
    let value = |tag| (0..1_000).find_map(|zeros| decode(tag, zeros).ok()).unwrap_or_else(|| panic!("variant {tag}"));
    assert!(first == 0 || exists(&(first - 1)), "{} has fewer than {first} variants", std::any::type_name::<T>());
    (first..).take_while(exists).map(value).collect()
}

/// How many variants of each enum a release knows.
struct Known {
    records: usize,
    fields: u32,
    document_kinds: u32,
    roles: u32,
    overlaps: u32,
}

const LAST_RELEASE: Known = Known { records: 72, fields: 118, document_kinds: 12, roles: 6, overlaps: 4 };
const RELEASE_BEFORE_LAST: Known = Known { records: 72, fields: 105, document_kinds: 12, roles: 6, overlaps: 4 };

/// Returns each record that a release lacks, and a record with each field and each value that it lacks.
fn new_records(known: &Known) -> Vec<Record> {
    let with_field = |field: relais_protocol::fields::StoredField| {
        let fields = serde_json::from_value(serde_json::json!([field])).unwrap();
        Record::JobCheckpoint(Box::new(JobCheckpoint {
            job: JobId(1),
            fence: Fence(1),
            number: 1,
            text: String::new(),
            fields,
        }))
    };
    let of_kind = |kind: DocumentKind| {
        Record::DocumentChanged(Box::new(DocumentChange::put(kind.named("a"), String::new(), None)))
    };
    let mut old = variants(0);
    let mut records = old.split_off(known.records);
    records.extend(variants(known.fields).into_iter().map(with_field));
    records.extend(variants(known.document_kinds).into_iter().map(of_kind));
    for record in old {
        match record {
            Record::TokenCreated(token) => {
                let with_role = |role| Record::TokenCreated(Box::new(Token { role, ..*token.clone() }));
                records.extend(variants(known.roles).into_iter().map(with_role));
            }
            Record::ScheduleSet(mut set) => records.extend(variants(known.overlaps).into_iter().map(|overlap| {
                set.schedule.overlap = overlap;
                Record::ScheduleSet(set.clone())
            })),
            _ => {}
        }
    }
    records
}

#[test]
fn new_records_and_fields_are_refused_until_the_upgrade_is_finished() {
    let mut fixture = Fixture::new();
    assert!(fixture.lease_of_version("0.9.0").is_some());
    fixture.rejection_of(fixture.ledger.begin_upgrade().unwrap());
    assert!(fixture.lease_of_version(env!("CARGO_PKG_VERSION")).is_some());
    let mut records = new_records(&LAST_RELEASE);
    records.push(Record::Cancel { job: JobId(1), reason: why::stopped_by_run_timeout().stored(RULES) });
    assert_eq!(
        fixture.rejection_of(Record::put_state(relais_protocol::access::document::SECRET_KEY, "7 0".into())),
        None
    );
    for record in &records {
        let index = fixture.index;
        assert_eq!(
            (fixture.rejection_of(record.clone()), fixture.index),
            (Some(Rejection::TooNew), index),
            "{record:?}"
        );
    }
    assert_eq!(fixture.rejection_of(Record::ScheduleRemoved(ScheduleName::parse("a").unwrap())), None);
    assert!(fixture.lease_of_version("0.9.0").is_some(), "the cluster can still go back");

    fixture.lease_of_version(env!("CARGO_PKG_VERSION"));
    fixture.rejection_of(fixture.ledger.finish_upgrade().unwrap());
    assert!(records.into_iter().all(|record| fixture.rejection_of(record).is_none()));

    // Only an entry with the new rules shuts the last release out.
    fixture.rejection_of(Record::Tick);
    assert_eq!(fixture.lease_of_version("0.9.0"), None, "a node that is too old gets no jobs");
}

#[test]
fn records_of_the_last_release_are_accepted_before_older_nodes_report_their_new_version() {
    let token = serde_json::json!({"id": 1, "name": "join", "role": "Join", "hash": vec![9; 32], "created_at": 1});
    let join = serde_json::json!({"name": "n2", "secret_hash": vec![9; 32], "key_hash": vec![2; 32]});
    let facts = NodeFacts { name: "n2".into(), version: "0.8.0".into(), ..NodeFacts::default() };

    let mut fixture = Fixture::new();
    assert!(fixture.lease_of_version("0.9.0").is_some());
    fixture.rejection_of(Record::TokenCreated(serde_json::from_value(token).unwrap()));
    fixture.rejection_of(Record::Join(serde_json::from_value(join).unwrap()));
    fixture.rejection_of(Record::NodeUp { node: NodeId(2), incarnation: Incarnation(1), facts: Box::new(facts) });
    assert_eq!(fixture.ledger.node(NodeId(2)).unwrap().facts.version, "0.8.0");

    let unreleased = new_records(&LAST_RELEASE);
    let mut records = new_records(&RELEASE_BEFORE_LAST);
    records.retain(|record| !unreleased.contains(record));
    assert!(!records.is_empty());
    for record in records {
        assert_eq!(fixture.rejection_of(record.clone()), None, "{record:?}");
    }
}
