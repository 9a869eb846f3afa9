//! Deploys of services: when the next instance is replaced, and what follows a failure.

use super::schedules::name;
use super::*;
use crate::ledger::merge::MergeOrder;
use crate::ledger::merge::join::join_schedules;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::OnDisconnect;
use relais_protocol::schedules::schedule::{Schedule, ScheduleRow, ScheduleSet};
use relais_protocol::services::deploy::{DeployCause, DeployState};
use relais_protocol::services::service::Service;

/// The definition of the service `web`. Its payload is the number `version`.
pub(crate) fn web(version: u32, count: u32, change: impl FnOnce(&mut JobOptions)) -> Record {
    let mut options = JobOptions::default();
    options.retry.on_lost = OnLost::Fail;
    options.requires.slots = 0;
    change(&mut options);

    let mut schedule = Schedule {
        name: name("web"),
        cron: String::new(),
        time_zone: "UTC".into(),
        job: JobSpec { payload: version.to_string(), ..spec(options) },
        missed: Default::default(),
        overlap: Default::default(),
        fields: Default::default(),
    };
    schedule.make_service(Service {
        count: Some(count),
        with: None,
        port: None,
        health: None,
        version: Default::default(),
    });
    Record::ScheduleSet(Box::new(ScheduleSet { schedule, paused: None }))
}

const ROLLED_BACK: &str = "the deploy of service web failed and was rolled back";

impl Fixture {
    fn with_web(count: u32) -> Self {
        let mut fixture = Self::new(1);
        fixture.set_default_channel();
        fixture.deploy(1, count);
        fixture.prove_all();
        fixture
    }

    fn web_row(&self) -> ScheduleRow {
        self.ledger.service("web").unwrap().0.clone()
    }

    pub(super) fn web_jobs(&self) -> Vec<Job> {
        self.ledger.instances("web").into_iter().map(|(job, _)| job).collect()
    }

    /// Returns the versions of the instances, sorted.
    fn versions(&self) -> Vec<u32> {
        let mut versions: Vec<u32> = self.web_jobs().iter().map(|job| job.spec.payload.parse().unwrap()).collect();
        versions.sort_unstable();
        versions
    }

    /// Applies a record, and ends the instances that are told to stop.
    pub(super) fn apply_and_stop(&mut self, record: Record) {
        self.now += 1;
        self.apply(record);
        while let Some(job) = self.web_jobs().into_iter().find(|job| job.cancel.is_some()) {
            self.apply(finish(job.id.0, self.fence(job.id.0), AttemptOutcome::Cancelled));
        }
    }

    fn deploy(&mut self, version: u32, count: u32) {
        self.apply_and_stop(web(version, count, |_| {}));
    }

    pub(super) fn report_unproven(&mut self, record: fn(JobId, Fence) -> Record) {
        let job = self.web_jobs().into_iter().find(|job| !job.is_proven()).unwrap().id;
        self.apply_and_stop(record(job, self.fence(job.0)));
    }

    fn crash_unproven(&mut self) {
        self.report_unproven(|job, fence| finish(job.0, fence, AttemptOutcome::Failed));
    }

    pub(super) fn prove_all(&mut self) {
        while !self.web_jobs().iter().all(Job::is_proven) {
            self.report_unproven(Record::InstanceProven);
        }
    }

    fn error_of_deploy(&self, number: usize) -> String {
        match &self.web_row().deploys()[number - 1].state {
            DeployState::Failed(failure) => failure.error.to_string(),
            other => panic!("the deploy is {other:?}"),
        }
    }

    fn add_second_node(&mut self) {
        self.ledger.admit_for_test(NodeId(2));
        self.apply(up(2, 1, 1));
    }

    fn instances_on_node(&self, node: u32) -> usize {
        self.web_jobs().iter().filter(|job| job.attempts[0].node == NodeId(node)).count()
    }
}

#[test]
fn the_next_instance_is_replaced_only_when_the_last_is_proven() {
    let mut fixture = Fixture::with_web(3);
    fixture.deploy(2, 3);
    fixture.report_unproven(Record::InstanceHealthy);
    assert_eq!(fixture.versions(), [1, 1, 2]);

    fixture.restart();
    fixture.report_unproven(Record::InstanceProven);
    assert_eq!(fixture.versions(), [1, 2, 2]);

    fixture.report_unproven(Record::InstanceProven);
    fixture.report_unproven(Record::InstanceHealthy);
    assert_eq!(fixture.ledger.service_status("web", fixture.ledger.now()), Some((ServiceStatus::Updating, 3)));

    fixture.prove_all();
    assert_eq!(fixture.web_row().deploys()[1].state, DeployState::Succeeded);
}

#[test]
fn a_failure_rolls_back_without_touching_the_old_instances() {
    for count in [1, 3] {
        let mut fixture = Fixture::with_web(count);
        let before = fixture.web_jobs();
        fixture.deploy(2, count);
        fixture.report_unproven(Record::InstanceHealthy);
        fixture.crash_unproven();

        assert_eq!(fixture.versions(), vec![1; count as usize]);
        assert_eq!(fixture.web_jobs().iter().filter(|job| !before.contains(job)).count(), 1);
        assert_eq!(fixture.web_row().deploys()[2].cause, DeployCause::AutomaticRollback(1));
        assert_eq!(fixture.told(), [ROLLED_BACK]);

        fixture.prove_all();
        assert_eq!(fixture.after(600_000), [""; 0], "the old version is no recovery");
        fixture.deploy(3, count);
        fixture.prove_all();
        assert_eq!(fixture.after(1_000), ["service web is running what was last deployed"]);
    }
}

#[test]
fn broken_deploys_in_a_row_cost_one_instance_and_never_the_last_good_definition() {
    let mut fixture = Fixture::with_web(3);
    for version in 2..30 {
        fixture.now += 40_000;
        fixture.deploy(version, 3);
        fixture.crash_unproven();
        assert_eq!(fixture.told(), [ROLLED_BACK]);
        assert_eq!(fixture.web_jobs().iter().filter(|job| job.is_proven()).count(), 2);
    }
    assert_eq!(fixture.versions(), [1, 1, 1]);
    assert_eq!(fixture.web_row().deploys().len(), 20);
}

#[test]
fn a_deploy_that_overtakes_another_replaces_the_unproven_instance_first() {
    let mut fixture = Fixture::with_web(3);
    fixture.deploy(2, 3);
    fixture.report_unproven(Record::InstanceHealthy);
    fixture.deploy(3, 3);
    assert_eq!(fixture.versions(), [1, 1, 3]);

    fixture.crash_unproven();
    assert_eq!(fixture.versions(), [1, 1, 1]);
}

#[test]
fn a_rollback_that_fails_is_not_rolled_back_and_the_next_deploy_spares_the_healthy() {
    let mut fixture = Fixture::with_web(2);
    fixture.apply_and_stop(Record::ServiceRestarted(name("web")));
    (0..3).for_each(|_| fixture.crash_unproven());
    assert_eq!(fixture.error_of_deploy(3), "exit code 1");
    assert_eq!(fixture.web_row().deploys().len(), 3);

    fixture.deploy(2, 2);
    assert_eq!(fixture.versions(), [1, 2]);
}

#[test]
fn a_deploy_that_fits_no_node_stops_nothing() {
    let mut fixture = Fixture::with_web(1);
    let before = fixture.web_jobs();
    fixture.apply(web(2, 1, |options| options.requires.slots = 50));
    assert_eq!(fixture.web_jobs(), before);
    assert!(fixture.error_of_deploy(2).contains("node"));
}

#[test]
fn an_instance_that_never_stays_healthy_fails_its_deploy() {
    let mut fixture = Fixture::with_web(1);
    fixture.deploy(2, 1);
    fixture.report_unproven(Record::InstanceHealthy);
    fixture.now += 120_000;
    fixture.apply_and_stop(Record::Tick);
    assert!(fixture.error_of_deploy(2).contains("healthy_for"));
    assert_eq!(fixture.versions(), [1]);
}

#[test]
fn a_restart_spreads_instances_that_have_bunched() {
    let mut fixture = Fixture::with_web(4);
    fixture.add_second_node();
    assert_eq!(fixture.instances_on_node(2), 0);

    fixture.apply_and_stop(Record::ServiceRestarted(name("web")));
    fixture.prove_all();
    assert_eq!(fixture.instances_on_node(2), 2);
}

#[test]
fn an_instance_that_goes_on_while_cut_off_is_still_replaced() {
    let mut fixture = Fixture::new(1);
    fixture.add_second_node();
    fixture.apply(web(1, 2, |options| options.on_disconnect = OnDisconnect::Continue));
    assert_eq!(fixture.instances_on_node(1), 1);

    fixture.give_up(2);
    assert_eq!(fixture.instances_on_node(1), 2);
}

#[test]
fn in_a_merge_a_success_beats_a_failure_and_a_person_beats_both() {
    let [mut failed, mut other] = [Fixture::with_web(1), Fixture::with_web(1)];
    failed.deploy(2, 1);
    other.deploy(2, 1);
    failed.now += 5_000;
    failed.crash_unproven();
    other.prove_all();
    for (order, kept) in [(MergeOrder::WorkFirst, "2"), (MergeOrder::EndsFirst, "1")] {
        assert_eq!(join_schedules(&other.web_row(), &failed.web_row(), order).schedule.job.payload, kept);
    }

    other.deploy(3, 1);
    assert_eq!(join_schedules(&failed.web_row(), &other.web_row(), MergeOrder::WorkFirst).schedule.job.payload, "3");
}

#[test]
fn a_program_that_crashes_after_it_is_proven_has_not_recovered() {
    let mut fixture = Fixture::with_web(1);
    let mut told = Vec::new();
    for _ in 0..4 {
        told.extend(fixture.after(15_000));
        fixture.end(fixture.web_jobs()[0].id.0, AttemptOutcome::Failed);
        told.extend(fixture.after(2_000));
        fixture.prove_all();
    }
    assert_eq!(told, ["service web failed"]);
    assert_eq!(fixture.after(30_000), ["service web recovered"]);
}

#[test]
fn a_draining_instance_is_replaced_at_once_only_if_both_fit() {
    for (slots, versions) in [(0, &[1, 2][..]), (1, &[1])] {
        let mut fixture = Fixture::new(1);
        fixture.apply(web(1, 1, |options| options.requires.slots = slots));
        fixture.prove_all();
        let old = fixture.web_jobs()[0].id;
        let fence = fixture.fence(old.0);

        // An instance that nobody has told to stop keeps its place.
        fixture.apply(Record::InstanceDraining(old, fence));
        assert_eq!(fixture.versions(), [1]);

        fixture.apply(web(2, 1, |options| options.requires.slots = slots));
        fixture.apply(Record::InstanceDraining(old, fence));
        fixture = fixture.reloaded();
        assert_eq!(fixture.versions(), versions);

        fixture.apply(finish(old.0, fence, AttemptOutcome::Cancelled));
        fixture.prove_all();
        assert_eq!(fixture.versions(), [2]);
        assert_eq!(fixture.web_row().deploys()[1].state, DeployState::Succeeded);
    }
}
