//! What the dispatcher refuses: leases without a majority, records that a node can't read, and nodes that are too old.

use super::*;
use relais_protocol::fields::{Field, Owner};
use relais_protocol::job_checkpoint::JobCheckpoint;
use relais_protocol::message::Report;
use relais_protocol::node::NodeFacts;
use relais_protocol::schedule::ScheduleName;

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
            [Effect::Answer(_, ReportAnswer::Taken { lease_ms, .. })] => Some(lease_ms),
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

#[test]
fn new_records_and_fields_are_refused_until_the_upgrade_is_finished() {
    let with = |field: Field| {
        let (fence, text, fields) = (Fence(1), String::new(), [field].into_iter().collect());
        Record::JobCheckpoint(Box::new(JobCheckpoint { job: JobId(1), fence, number: 1, text, fields }))
    };
    let fields = [
        Field::SetAt(UnixMs(1)),
        Field::SetStamp(Default::default()),
        Field::CreatedAt(UnixMs(1)),
        Field::NamesSecrets(()),
        Field::UrlSecret("a".into()),
        Field::SealedText("a".into()),
        Field::Files(Vec::new()),
        Field::Sealed("a".into()),
        Field::SecretName("a".into()),
        Field::Limits(Default::default()),
        Field::Grace(1),
        Field::Owner(Owner::Schedule("a".into())),
        Field::Queues(Vec::new()),
        Field::FromStart(()),
    ];
    let mut fixture = Fixture::new();
    assert!(fixture.lease_of_version("0.5.0").is_some());
    fixture.rejection_of(fixture.ledger.begin_upgrade().unwrap());
    assert!(fixture.lease_of_version(env!("CARGO_PKG_VERSION")).is_some());
    let mut records = fields.map(with).to_vec();
    records.push(Record::put_state("without an old form", String::new()));
    assert_eq!(fixture.rejection_of(Record::put_state(relais_protocol::document::SECRET_KEY, "7 0".into())), None);
    for record in records.clone() {
        let index = fixture.index;
        assert_eq!((fixture.rejection_of(record), fixture.index), (Some(Rejection::TooNew), index));
    }
    assert_eq!(fixture.rejection_of(Record::ScheduleRemoved(ScheduleName::parse("a").unwrap())), None);
    assert!(fixture.lease_of_version("0.5.0").is_some(), "the cluster can still go back");

    fixture.lease_of_version(env!("CARGO_PKG_VERSION"));
    fixture.rejection_of(fixture.ledger.finish_upgrade().unwrap());
    assert!(records.into_iter().all(|record| fixture.rejection_of(record).is_none()));
    assert_eq!(fixture.lease_of_version("0.5.0"), None, "a node that is too old gets no jobs");
}
