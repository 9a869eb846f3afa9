//! All services of a node, each made from those that it needs.

use crate::base::client::DispatcherClient;
use crate::base::clocks::Clocks;
use crate::base::gossip::Gossip;
use crate::base::lost_journals::LostJournals;
use crate::base::node::Node;
use crate::base::replica::Replica;
use crate::base::shortages::Shortages;
use crate::cluster::addresses::Addresses;
use crate::cluster::admission::Admission;
use crate::cluster::certificates::Certificates;
use crate::cluster::departure::Departure;
use crate::cluster::duplicate_guard::DuplicateGuard;
use crate::cluster::failover::handover::Handover;
use crate::cluster::failover::recovery::Recovery;
use crate::cluster::failover::rejoin::Rejoin;
use crate::cluster::failover::takeover::PairTakeover;
use crate::cluster::forwarding::Forwarding;
use crate::cluster::links;
use crate::cluster::removal::Removal;
use crate::cluster::replica_check;
use crate::cluster::secret_keys::SecretKeys;
use crate::cluster::shortage_watch::ShortageWatch;
use crate::cluster::upgrade;
use crate::cluster::voters::Voters;
use crate::jobs::copy_tunnels::CopyTunnels;
use crate::jobs::external_output::ExternalOutput;
use crate::jobs::inputs::JobInputs;
use crate::jobs::kept_transfers;
use crate::jobs::output::JobOutput;
use crate::jobs::progress::Progress;
use crate::jobs::secrets::Secrets;
use crate::jobs::{instances, scans, webhooks, workflows};
use crate::operations::alerts;
use crate::operations::backup::Backups;
use crate::operations::status::Status;
use parking_lot::Mutex;
use relais_host::data_dir::{DataDir, latest_damaged_journal};
use relais_worker::output::Output;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The services of a node.
pub(crate) struct Services {
    /// The parts that all services share.
    pub node: Arc<Node>,
    /// What this node lacks, such as disk space.
    pub shortages: Arc<Shortages>,
    /// Watches what it lacks.
    pub shortage_watch: Arc<ShortageWatch>,
    /// This node's replica of the journal.
    pub replica: Arc<Replica>,
    /// Gossip with the other nodes.
    pub gossip: Arc<Gossip>,
    /// Compares wall clocks.
    pub clocks: Arc<Clocks>,
    /// Sends requests to the dispatcher.
    pub client: Arc<DispatcherClient>,
    /// Hands the dispatcher role over.
    pub handover: Arc<Handover>,
    /// Keeps the right number of voters.
    pub voters: Arc<Voters>,
    /// Takes over in a pair.
    pub takeover: Arc<PairTakeover>,
    /// Returns this node to a higher history.
    pub rejoin: Arc<Rejoin>,
    /// Recovers the cluster without its lost voters.
    pub recovery: Arc<Recovery>,
    /// Removes nodes for good.
    pub removal: Arc<Removal>,
    /// Admits new nodes.
    pub admission: Arc<Admission>,
    /// The last steps before this node stops.
    pub departure: Arc<Departure>,
    /// The output of jobs.
    pub output: Arc<JobOutput>,
    /// The output that external workers send.
    pub external_output: Arc<ExternalOutput>,
    /// The secrets and checkpoints of jobs.
    pub inputs: Arc<JobInputs>,
    /// Connects the two nodes of a copy.
    pub tunnels: Arc<CopyTunnels>,
    /// The progress of running attempts.
    pub progress: Arc<Progress>,
    /// Forwards HTTP requests.
    pub forwarding: Arc<Forwarding>,
    /// The status of the cluster.
    pub status: Arc<Status>,
    /// Writes backups.
    pub backups: Arc<Backups>,
    /// Stops a node that runs on a copied data directory.
    pub duplicate_guard: Arc<DuplicateGuard>,
    /// Keeps the certificates of this node valid.
    pub certificates: Arc<Certificates>,
}

/// The parts that services are made from, beside the node.
pub(crate) struct ServicesParts {
    /// The data directory.
    pub dir: Arc<Mutex<DataDir>>,
    /// The operator declared a copied data directory to be the original.
    pub is_moved: bool,
    /// The output of the jobs that ran here.
    pub output: Output,
    /// Seeds the random choices of gossip.
    pub seed: u64,
    /// Bytes of disk space below which the journal is closed.
    pub min_free: u64,
    /// The names in the certificate of the HTTP API.
    pub http_names: BTreeSet<String>,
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
        let certificates =
            Certificates::new(node.clone(), client.clone(), clocks.clone(), replica.clone(), parts.http_names);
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
            shortage_watch: ShortageWatch::new(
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
            tunnels: CopyTunnels::new(node.clone(), inputs.clone(), output.store.clone()),
            external_output: ExternalOutput::new(node.clone(), inputs.clone(), output.store.clone()),
            inputs,
            progress: Progress::new(node.clone()),
            forwarding: Forwarding::new(node.clone(), client.clone(), replica.clone()),
            backups: Backups::new(node.clone(), client.clone(), shortages.clone(), keys.clone()),
            duplicate_guard: DuplicateGuard::new(node.clone(), parts.is_moved),
            certificates,
            node,
            shortages,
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

    /// Starts the loops of the services. They end with the process.
    pub(crate) fn run(&self) {
        let runtime = &self.node.runtime;
        runtime.spawn(self.replica.clone().watch_journal());
        runtime.spawn(self.replica.clone().run());
        runtime.spawn(Addresses::new(self.node.clone(), self.replica.clone()).run());
        runtime.spawn(links::run(self.node.clone(), self.replica.clone()));
        runtime.spawn(links::extend_leases(self.node.clone()));
        runtime.spawn(self.voters.clone().run());
        runtime.spawn(self.removal.clone().run());
        runtime.spawn(self.shortage_watch.clone().run());
        runtime.spawn(self.takeover.clone().run());
        runtime.spawn(self.rejoin.clone().run());
        runtime.spawn(self.gossip.clone().run());
        runtime.spawn(self.inputs.secrets.keys.clone().run());
        runtime.spawn(self.inputs.clone().run());
        runtime.spawn(self.inputs.checkpoints.clone().run());
        runtime.spawn(replica_check::run(self.node.clone()));
        runtime.spawn(self.backups.clone().run());
        runtime.spawn(self.clocks.clone().run());
        runtime.spawn(self.certificates.clone().run());
        runtime.spawn(self.status.clone().record_samples());
        runtime.spawn(self.output.clone().remove_deleted());
        runtime.spawn(self.output.clone().enforce_quota());
        runtime.spawn(self.output.clone().copy_to_others());
        runtime.spawn(self.external_output.clone().run());
        runtime.spawn(workflows::drive(self.node.clone()));
        runtime.spawn(scans::submit_when_due(self.node.clone()));
        runtime.spawn(kept_transfers::clean_up(self.node.clone(), self.inputs.clone(), self.client.clone()));
        runtime.spawn(instances::report_health(self.node.clone(), self.client.clone()));
        runtime.spawn(upgrade::run(self.node.clone()));
        runtime.spawn(alerts::deliver(self.node.clone(), self.inputs.secrets.keys.clone()));
        runtime.spawn(alerts::outages::run(self.node.clone(), self.client.clone()));
        runtime.spawn(alerts::watch::run(self.node.clone(), self.client.clone()));
        runtime.spawn(webhooks::deliver(
            self.node.clone(),
            self.client.clone(),
            self.replica.clone(),
            self.progress.deliveries.clone(),
            self.inputs.secrets.clone(),
        ));
    }
}
