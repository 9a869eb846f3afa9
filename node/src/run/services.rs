//! Creates a node's services, and connects each one to those that it depends on.

use crate::base::client::DispatcherClient;
use crate::base::clocks::Clocks;
use crate::base::disk_reserve::DiskReserve;
use crate::base::gossip::Gossip;
use crate::base::lost_journals::LostJournals;
use crate::base::node::Node;
use crate::base::replica::Replica;
use crate::base::shortages::Shortages;
use crate::base::vital;
use crate::cluster::addresses::Addresses;
use crate::cluster::admission::Admission;
use crate::cluster::certificates::Certificates;
use crate::cluster::departure::Departure;
use crate::cluster::duplicate_guard::DuplicateGuard;
use crate::cluster::failover::handover::Handover;
use crate::cluster::failover::recovery::Recovery;
use crate::cluster::failover::rejoin::Rejoin;
use crate::cluster::failover::takeover::PairTakeover;
use crate::cluster::fitness::{self, FitnessWatch};
use crate::cluster::forwarding::Forwarding;
use crate::cluster::links;
use crate::cluster::removal::Removal;
use crate::cluster::secret_keys::SecretKeys;
use crate::cluster::shortage_watch::ShortageWatch;
use crate::cluster::upgrade;
use crate::cluster::voters::Voters;
use crate::jobs::copy_tunnels::CopyTunnels;
use crate::jobs::external_output::ExternalOutput;
use crate::jobs::inputs::JobInputs;
use crate::jobs::node_artifacts::NodeArtifacts;
use crate::jobs::node_artifacts::shelf::Shelf;
use crate::jobs::outboxes::Outboxes;
use crate::jobs::output::JobOutput;
use crate::jobs::progress::Progress;
use crate::jobs::secrets::Secrets;
use crate::jobs::{artifact_transfers, instances};
use crate::operations::alerts;
use crate::operations::alerts::checkup::Checkup;
use crate::operations::backup::Backups;
use crate::operations::status::Status;
use parking_lot::Mutex;
use relais_host::data_dir::{DataDir, latest_damaged_journal};
use relais_worker::output::Output;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(crate) struct Services {
    pub node: Arc<Node>,
    pub shortages: Arc<Shortages>,
    pub reserve: Arc<DiskReserve>,
    pub shortage_watch: Arc<ShortageWatch>,
    pub fitness_watch: Arc<FitnessWatch>,
    pub replica: Arc<Replica>,
    pub gossip: Arc<Gossip>,
    pub clocks: Arc<Clocks>,
    pub client: Arc<DispatcherClient>,
    pub handover: Arc<Handover>,
    pub voters: Arc<Voters>,
    pub takeover: Arc<PairTakeover>,
    pub rejoin: Arc<Rejoin>,
    pub recovery: Arc<Recovery>,
    pub removal: Arc<Removal>,
    pub admission: Arc<Admission>,
    pub departure: Arc<Departure>,
    pub output: Arc<JobOutput>,
    pub external_output: Arc<ExternalOutput>,
    pub inputs: Arc<JobInputs>,
    pub artifacts: Arc<NodeArtifacts>,
    pub tunnels: Arc<CopyTunnels>,
    pub progress: Arc<Progress>,
    pub forwarding: Arc<Forwarding>,
    pub status: Arc<Status>,
    pub backups: Arc<Backups>,
    pub duplicate_guard: Arc<DuplicateGuard>,
    pub certificates: Arc<Certificates>,
    pub checkup: Arc<Checkup>,
    pub outboxes: Arc<Outboxes>,
}

/// The parts that services are made from, beside the node.
pub(crate) struct ServicesParts {
    pub dir: Arc<Mutex<DataDir>>,
    /// The operator declared a copied data directory to be the original.
    pub is_moved: bool,
    /// The output of the jobs that ran here.
    pub output: Output,
    /// The large artifacts that this node holds.
    pub shelf: Shelf,
    /// Seeds the random choices of gossip.
    pub seed: u64,
    /// Bytes of disk space below which the journal is closed.
    pub min_free: u64,
    /// The disk space that is set aside for a full disk.
    pub reserve: Arc<DiskReserve>,
    /// The names in the certificate of the HTTP API.
    pub http_names: BTreeSet<String>,
    /// The certificate from `--http-tls`.
    pub own_certificate: Option<std::path::PathBuf>,
}

impl Services {
    /// Creates all services. [`Services::run`] starts their loops.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, parts: ServicesParts) -> Arc<Self> {
        let put_aside = latest_damaged_journal(&node.folders.journal());
        let shortages = Shortages::new(parts.min_free);
        let replica = Replica::new(node.clone(), parts.dir);
        let gossip = Gossip::new(node.clone(), shortages.clone(), parts.seed);
        let clocks = Clocks::new(node.clone());
        let lost_journals = LostJournals::new(node.clone(), gossip.clone(), put_aside);
        let client = DispatcherClient::new(node.clone(), shortages.clone(), replica.clone(), lost_journals.clone());
        let handover = Handover::new(node.clone(), client.clone());
        let keys = SecretKeys::new(node.clone());
        let certificates = Certificates::new(
            node.clone(),
            client.clone(),
            clocks.clone(),
            replica.clone(),
            parts.http_names,
            parts.own_certificate,
        );
        let checkup = Checkup::new(node.clone(), certificates.clone());
        let voters = Voters::new(node.clone(), keys.clone(), certificates.clone());
        let departure = Departure::new(node.clone(), handover.clone());
        let removal = Removal::new(node.clone(), client.clone(), handover.clone(), voters.clone(), departure.clone());
        let output = JobOutput::new(node.clone(), client.clone(), replica.clone(), parts.output);
        let status = Status::new(
            node.clone(),
            shortages.clone(),
            replica.clone(),
            gossip.clone(),
            clocks.clone(),
            client.clone(),
            output.clone(),
        );
        let inputs = JobInputs::new(node.clone(), client.clone(), Secrets::new(node.clone(), keys.clone()));
        Arc::new(Self {
            shortage_watch: ShortageWatch::new(node.clone(), shortages.clone(), gossip.clone()),
            fitness_watch: FitnessWatch::new(
                node.clone(),
                shortages.clone(),
                gossip.clone(),
                clocks.clone(),
                lost_journals.clone(),
                handover.clone(),
            ),
            takeover: PairTakeover::new(node.clone(), replica.clone(), voters.clone()),
            rejoin: Rejoin::new(node.clone(), replica.clone(), keys.clone()),
            recovery: Recovery::new(node.clone(), replica.clone(), lost_journals),
            admission: Admission::new(node.clone(), client.clone(), voters.clone(), removal.clone()),
            removal,
            departure,
            artifacts: NodeArtifacts::new(node.clone(), inputs.clone(), replica.clone(), parts.shelf),
            tunnels: CopyTunnels::new(node.clone(), inputs.clone(), output.store.clone()),
            external_output: ExternalOutput::new(node.clone(), inputs.clone(), output.store.clone()),
            outboxes: Outboxes::new(node.clone(), keys.clone()),
            inputs,
            progress: Progress::new(node.clone()),
            forwarding: Forwarding::new(node.clone(), client.clone(), replica.clone()),
            backups: Backups::new(node.clone(), client.clone(), shortages.clone(), keys.clone()),
            duplicate_guard: DuplicateGuard::new(node.clone(), parts.is_moved),
            certificates,
            checkup,
            node,
            shortages,
            reserve: parts.reserve,
            replica,
            gossip,
            clocks,
            client,
            handover,
            voters,
            output,
            status,
        })
    }

    /// Starts the loops that run on every node until the process exits. The dispatcher's tasks are in [`super::term`].
    pub(crate) fn run(&self) {
        // A node that starts unfit must say so in its first report.
        self.fitness_watch.publish();

        let runtime = &self.node.runtime;
        vital::spawn(runtime, "fitness", self.fitness_watch.clone().run());
        vital::spawn(runtime, "handover", self.fitness_watch.clone().hand_over_when_due());
        vital::spawn(runtime, "disk check", fitness::disk::watch(self.node.clone(), self.reserve.clone()));
        vital::spawn(runtime, "journal status", self.replica.clone().watch_journal());
        vital::spawn(runtime, "replica", self.replica.clone().run());
        vital::spawn(runtime, "addresses", Addresses::new(self.node.clone(), self.replica.clone()).run());
        vital::spawn(runtime, "links", links::run(self.node.clone(), self.replica.clone()));
        vital::spawn(runtime, "removal", self.removal.clone().run());
        vital::spawn(runtime, "shortages", self.shortage_watch.clone().run());
        vital::spawn(runtime, "takeover", self.takeover.clone().run());
        vital::spawn(runtime, "rejoin", self.rejoin.clone().run());
        vital::spawn(runtime, "gossip", self.gossip.clone().run());
        vital::spawn(runtime, "secret keys", self.inputs.secrets.keys.clone().run());
        vital::spawn(runtime, "job inputs", self.inputs.clone().run());
        vital::spawn(runtime, "checkpoints", self.inputs.checkpoints.clone().run());
        vital::spawn(runtime, "backups", self.backups.clone().run());
        vital::spawn(runtime, "clocks", self.clocks.clone().run());
        vital::spawn(runtime, "certificates", self.certificates.clone().run());
        vital::spawn(runtime, "samples", self.status.clone().record_samples());
        vital::spawn(runtime, "output removal", self.output.clone().remove_deleted());
        vital::spawn(runtime, "output quota", self.output.clone().enforce_quota());
        vital::spawn(runtime, "output copies", self.output.clone().copy_to_others());
        vital::spawn(runtime, "external output", self.external_output.clone().run());
        vital::spawn(
            runtime,
            "kept files",
            artifact_transfers::clean_up(self.node.clone(), self.inputs.clone(), self.client.clone()),
        );
        vital::spawn(runtime, "large artifacts", self.artifacts.clone().clean_up());
        vital::spawn(runtime, "instances", instances::report_health(self.node.clone(), self.client.clone()));
        vital::spawn(runtime, "outbox engines", self.outboxes.engines.clone().stop_idle());
        vital::spawn(runtime, "rules", upgrade::follow_rules(self.node.clone()));
        vital::spawn(runtime, "outages", alerts::outages::run(self.node.clone(), self.client.clone()));
        vital::spawn(runtime, "lost majority", alerts::lost_majority::run(self.node.clone(), self.client.clone()));
    }
}
