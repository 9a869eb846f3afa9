//! Starts a node: creates its parts in the order in which they need each other.

use super::{addresses, identity, own_address};
use crate::base::disk_reserve::DiskReserve;
use crate::base::journal_link::JournalLink;
use crate::base::logging::print_line;
use crate::base::node::{Node, NodeParts};
use crate::base::state_writer::StateWriter;
use crate::base::supervisor;
use crate::base::supervisor::Shutdown;
use crate::base::vital;
use crate::cluster::certificates::http_names;
use crate::cluster::fitness;
use crate::run::StartFailed;
use crate::run::actors::NodeOfDispatcher;
use crate::run::api_backend::ApiBackend;
use crate::run::election_thread;
use crate::run::facts::{facts, note_isolation, possible_users};
use crate::run::identity::LoadedIdentity;
use crate::run::inbound::NodeInbound;
use crate::run::runtime::CoreRuntime;
use crate::run::service_manager;
use crate::run::services::{Services, ServicesParts};
use crate::run::worker::{CustomHandlers, JobSetup, start_worker};
use ::{relais_api, relais_journal};
use actix_rt::ArbiterHandle;
use futures::FutureExt;
use parking_lot::Mutex;
use relais_api::CertificateFiles;
use relais_core::dispatcher::DispatcherConfig;
use relais_dispatcher::DispatcherParts;
use relais_host::clock::Clock;
use relais_host::config::{HttpTls, StartConfig};
use relais_host::data_dir::{DataDir, DirOptions, Folders, LocalAccess};
use relais_host::entropy;
use relais_journal::{Journal, OpenError, Opened, PlantedBug, RaftJournal, Store, StoreOptions, SyncMode};
use relais_protocol::ids::{Incarnation, RaftId};
use relais_protocol::limits::LABEL;
use relais_protocol::node::{NODE_LABEL, USERS_LABEL};
use relais_transport::{Net, NetConfig, VersionRange};
use relais_worker::control_groups::ControlGroups;
use relais_worker::executor::{JobUsers, clear_work_folder};
use relais_worker::spawner::Spawner;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// After a recovery, nobody hurries to dial the lost voters. If they return together, they must hear of the new history before
/// they elect one of themselves. Without any delay, nodes that start together would often replace their first connection.
const DIAL_DELAY_AFTER_RESTART: Duration = Duration::from_millis(100);

/// The protocol versions that this build supports.
const VERSIONS: VersionRange = VersionRange { min: 1, max: 1 };
/// With `1`, a copied data directory is accepted as the original. This is for a restore, when the original is gone for
/// good.
const ACCEPT_MOVED_ENV: &str = "RELAIS_ACCEPT_MOVED";
/// Time for the first node to bootstrap its cluster.
const BOOTSTRAP_LIMIT: Duration = Duration::from_secs(20);

/// A running node.
pub(super) struct Running {
    pub(super) services: Arc<Services>,
    pub(super) journal: Arc<RaftJournal>,
    pub(super) net: Net,
    pub(super) server: actix_web::dev::ServerHandle,
    pub(super) shutdown: Shutdown,
    /// Time for running jobs to finish when the node is stopped.
    pub(super) stop_timeout: Duration,
}

/// The signals that stop a node.
pub(super) struct StopSignals {
    pub(super) term: Signal,
    pub(super) int: Signal,
    pub(super) drain: Signal,
    pub(super) again: Signal,
}

impl StopSignals {
    /// From now on, these signals no longer kill the process. `spawner` is `None` on a witness.
    fn listen(spawner: Option<&Spawner>) -> Result<Self, StartFailed> {
        let listen = |kind| signal(kind).map_err(|error| StartFailed(format!("cannot listen for signals: {error}")));
        let signals = Self {
            term: listen(SignalKind::terminate())?,
            int: listen(SignalKind::interrupt())?,
            drain: listen(SignalKind::user_defined1())?,
            again: listen(SignalKind::user_defined2())?,
        };
        if let Some(Err(error)) = spawner.map(Spawner::await_stop) {
            tracing::warn!(%error, "jobs that are killed by the signal that stops this node will count as failed");
        }
        Ok(signals)
    }
}

/// Starts a node.
pub(super) async fn start(
    config: StartConfig,
    custom: Option<CustomHandlers<'_>>,
    runtime: &CoreRuntime,
) -> Result<(Running, StopSignals), StartFailed> {
    let arbiter = runtime.arbiter.clone();
    let runtime = &runtime.handle;
    let clock = Clock::from_env();
    addresses::check_ports(&config)?;
    if let HttpTls::Files { .. } = config.http_tls {
        certificate_files(&config).load().map_err(StartFailed)?;
    }
    let users =
        JobUsers::only(config.job_users.clone()).map_err(|error| StartFailed(format!("--job-users: {error}")))?;
    // Before the spawner, which stays in the control group of this process.
    let groups = if config.witness { None } else { control_groups(config.job_processes) };
    let spawner = if config.witness { None } else { Some(spawner()?) };
    let accept_moved = std::env::var_os(ACCEPT_MOVED_ENV).is_some_and(|value| value == "1");
    let options = DirOptions { accept_moved, ..DirOptions::default() };
    let mut dir = open_dir(&config, &options)?;
    if let Some(owner) = relais_host::data_dir::Owner::of(&config.data_dir) {
        let path = config.data_dir.display();
        tracing::warn!(
            "this node runs as root in a data directory of the user {owner}; before it runs as that user again, run \
             `chown -R {owner}: {path}`"
        );
    }
    let LoadedIdentity { identity, is_new_cluster } = match identity::load_or_create(&config, &mut dir, &clock).await {
        Ok(loaded) => loaded,
        Err(failed) => {
            dir.discard_if_unused();
            return Err(failed);
        }
    };
    // These may have filled the disk, and opening the journal needs space.
    if let Err(error) = clear_work_folder(&dir.folders().work()) {
        tracing::warn!(%error, "could not remove the work folders of the last run");
    }
    let reserve = Arc::new(DiskReserve::new(dir.folders().path().to_owned(), config.min_free));
    let store = open_store(&mut dir, identity.node, &reserve).await?;
    reserve.maintain();
    let (id, name, incarnation) = (identity.node, dir.node().name.clone(), dir.node().incarnation);
    let output = super::worker::open_output(&config, dir.folders().output(), name.to_string())?;
    let output_clock = clock.clone();
    let output = output.with_clock(move || output_clock.unix());
    let mut facts = facts(&config, &name);
    note_isolation(&mut facts, &config, &users, spawner.as_ref()).await;
    if !config.witness {
        let limited = groups.iter().map(|groups| (LABEL.to_owned(), groups.limited().to_owned()));
        facts.labels.extend(limited);
        facts.labels.extend(possible_users(&config).map(|users| (USERS_LABEL.to_owned(), users)));
        facts.labels.entry(NODE_LABEL.to_owned()).or_insert_with(|| name.clone());
        facts.kinds = custom.iter().flat_map(|custom| custom.handlers.kinds()).map(str::to_owned).collect();
    }
    let (folders, dispatcher_term, is_moved) = (dir.folders().clone(), dir.node().dispatcher_term, dir.is_moved());
    let addresses = own_address::address_book(&config, id, dir.node());
    own_address::update_facts(&mut facts, &config, addresses.own().addr);
    let is_worker_only = dir.node().worker_only;
    let is_ephemeral = dir.node().ephemeral;
    let gateway_url = dir.node().gateway_url.clone();
    let dir = Arc::new(Mutex::new(dir));
    let state_file = StateWriter::open(dir.clone(), folders.clone(), reserve.clone(), dispatcher_term)
        .map_err(|e| StartFailed(format!("cannot start the thread that writes the node's state: {e}")))?;
    let node = Node::new(NodeParts {
        id,
        name,
        incarnation,
        clock,
        runtime: runtime.clone(),
        addresses,
        is_worker_only,
        is_ephemeral,
        facts,
        identity,
        folders: folders.clone(),
        state_file,
    });
    let seed = entropy::random_u64();
    let http_names = http_names(&config, &node.name);
    let parts = ServicesParts { dir, is_moved, output, seed, min_free: config.min_free, reserve, http_names };
    let services = Services::new(node.clone(), parts);
    if node.identity.read().ca.can_sign() {
        // The other nodes would refuse an expired certificate.
        services.certificates.renew().await;
    }
    let net = start_transport(&config, &services, gateway_url)?;
    let journal = start_journal(&services, store, runtime).await?;
    if is_new_cluster {
        journal.bootstrap().await.map_err(|error| StartFailed(format!("cannot initialize the journal: {error}")))?;
    }
    let shutdown = Shutdown::default();
    start_dispatcher(&services, arbiter, journal.clone(), &shutdown);
    let containers = super::container_engine::start(&node, &config);
    let setup = JobSetup { groups, users, containers, api: addresses::from_own_machine(config.http) };
    start_worker(&services, spawner.clone(), custom, setup, (folders.work(), dispatcher_term), &shutdown);
    if let Some(command) = config.health_command.clone() {
        crate::cluster::health_command::start(node.clone(), command).await;
    }
    services.run();
    if let Some(spawner) = &spawner {
        vital::spawn(runtime, "process check", fitness::processes::watch(node.clone(), spawner.clone()));
    }
    vital::spawn(runtime, "own address", own_address::follow(node.clone(), Arc::new(config.clone())));
    election_thread::start(&services, seed)
        .map_err(|e| StartFailed(format!("cannot start the election thread: {e}")))?;
    let join_line = if is_new_cluster { Some(first_join_line(&services).await?) } else { None };
    wait_for_tokens(&config, &services).await;
    if !config.http.ip().is_loopback() {
        services.certificates.wait_for_http().await;
    }
    // Before the node serves: a service manager may stop it as soon as it does.
    let signals = StopSignals::listen(spawner.as_ref())?;
    let server = start_http(&config, &services, is_new_cluster)?;
    node.begin_to_serve();
    service_manager::ready();
    print_addresses(&config, &node, join_line.as_deref());
    let stop_timeout = Duration::from_millis(config.stop_timeout_ms);
    Ok((Running { services, journal, net, server, shutdown, stop_timeout }, signals))
}

/// Opens the data directory. If a newer version has written it, it is refused and not changed.
fn open_dir(config: &StartConfig, options: &DirOptions) -> Result<DataDir, StartFailed> {
    let journal = config.data_dir.join("journal/current");
    DataDir::check_version(&config.data_dir).map_err(StartFailed::of)?;
    relais_journal::check_format(&journal).map_err(StartFailed::of)?;
    match DataDir::open_with(&config.data_dir, options) {
        Err(error) if error.is_full_disk() && relais_journal::release_ballast(&journal) => {
            tracing::warn!("the disk is full; removed the ballast file to open the data directory");
            DataDir::open_with(&config.data_dir, options)
        }
        opened => opened,
    }
    .map_err(StartFailed::of)
}

/// Returns the control groups that limit what jobs use. Says once if there are none.
fn control_groups(job_processes: Option<u32>) -> Option<ControlGroups> {
    match ControlGroups::open() {
        Ok(groups) => Some(match job_processes {
            Some(most) => groups.with_processes(most),
            None => groups,
        }),
        Err(reason) => {
            tracing::info!(
                reason,
                "jobs may use more memory and cores than they reserve; to limit them, start this node as a service with \
                 `Delegate=yes`"
            );
            None
        }
    }
}

fn spawner() -> Result<Spawner, StartFailed> {
    let program =
        std::env::current_exe().map_err(|e| StartFailed(format!("cannot find the path of this program: {e}")))?;
    Spawner::start(program, vec!["__spawner".to_owned()])
        .map_err(|e| StartFailed(format!("cannot start the process that starts jobs: {e}")))
}

/// Opens the journal. A damaged one is moved aside, and the node continues with an empty one under its next raft id.
async fn open_store(
    dir: &mut DataDir,
    node: relais_protocol::ids::NodeId,
    reserve: &Arc<DiskReserve>,
) -> Result<Store, StartFailed> {
    loop {
        let raft = RaftId::new(node, dir.node().journal);
        let (on_failure, on_full_disk) = (reserve.clone(), reserve.clone());
        let mut options = StoreOptions::new(
            dir.folders().journal().join("current"),
            raft,
            Arc::new(move |reason| on_failure.write_failed(&reason)),
        );
        options.sync = sync_mode();
        options.await_space = Some(Arc::new(move |bytes| on_full_disk.await_space(bytes)));
        match relais_journal::open(options).await.map_err(|error| open_failed(&error))? {
            Opened::Clean(store) => {
                tracing::info!(raft = %store.id(), last = store.last_index(), "the journal is open");
                // The journal was forked or reset, and the process ended before it recorded the new number.
                let journal = store.id().journal();
                if journal != dir.node().journal {
                    dir.update(|node| node.journal = journal).map_err(StartFailed::of)?;
                }
                return Ok(store);
            }
            Opened::Damaged { reason, found } => {
                // Record the next number before the old journal is moved, so that no number is ever used twice.
                let last = found.map_or(0, RaftId::journal).max(dir.node().journal);
                dir.update(|node| node.journal = last + 1).map_err(StartFailed::of)?;
                let aside = relais_journal::put_aside(&dir.folders().journal().join("current"))
                    .map_err(|e| StartFailed(format!("cannot move the damaged journal aside: {e}")))?;
                tracing::error!(
                    reason,
                    aside = %aside.display(),
                    "the journal is damaged; it was moved aside, and this node will get a copy from the other nodes \
                     under a new raft id"
                );
            }
        }
    }
}

/// Explains why the journal can't be opened, and what to do. The journal itself may be intact.
fn open_failed(error: &OpenError) -> StartFailed {
    let next = match error {
        OpenError::Io { .. } => "; check the disk, and the owner and mode of the folder",
        OpenError::Locked { .. } => "; stop that process",
        OpenError::Foreign { .. } => {
            "; each node needs its own --data-dir: restore the journal of this node, or move the wrong one away"
        }
        // This error says what to do.
        OpenError::TooNew { .. } => "",
    };
    StartFailed(format!("{error}{next}"))
}

fn sync_mode() -> SyncMode {
    let delay = std::env::var("RELAIS_TEST_SYNC_DELAY_MS")
        .ok()
        .and_then(|ms| ms.parse().ok())
        .map_or(Duration::ZERO, Duration::from_millis);
    let planted =
        if relais_core::planted::is_planted("sync-skipped") { PlantedBug::SkipFsync } else { PlantedBug::None };
    SyncMode { delay, planted }
}

fn start_transport(
    config: &StartConfig,
    services: &Arc<Services>,
    gateway_url: Option<String>,
) -> Result<Net, StartFailed> {
    let node = &services.node;
    let advertise = node.addresses.read().own().addr;
    let net = Net::start(
        NetConfig {
            listen: config.listen,
            gateway_url,
            advertise: vec![advertise],
            http: Some(node.facts.read().http.clone()),
            identity: node.identity.read().clone(),
            name: node.name.clone(),
            incarnation: node.incarnation,
            // Nobody knows the address of a node that has just joined.
            first_dial_delay: if node.incarnation == Incarnation(1) {
                Duration::ZERO
            } else {
                DIAL_DELAY_AFTER_RESTART
            },
            software: env!("CARGO_PKG_VERSION").to_owned(),
            versions: VERSIONS,
            clock: node.clock.clone(),
            main_runtime: node.runtime.clone(),
        },
        Arc::new(NodeInbound(Arc::downgrade(services))),
    )
    .map_err(StartFailed::of)?;
    node.set_transport(net.clone());
    node.runtime.spawn(net.until_dead().map(|()| vital::died("transport")));
    Ok(net)
}

async fn start_journal(
    services: &Arc<Services>,
    store: Store,
    runtime: &Handle,
) -> Result<Arc<RaftJournal>, StartFailed> {
    let node = &services.node;
    let (machine, link) = (node.ledger.clone(), Arc::new(JournalLink(Arc::downgrade(node))));
    let started = runtime.spawn(async move { RaftJournal::start(store, machine, link).await });
    let journal = started.await.map_err(StartFailed::of)?.map_err(StartFailed::of)?;
    let journal = Arc::new(journal);
    // Close it before it can get any request.
    journal.close(services.shortage_watch.is_space_low());
    node.set_journal(journal.clone());
    // A non-voter may have been removed from the journal while it was down. Its ledger is used again once the
    // dispatcher confirms that it is a member.
    let status = journal.status().borrow().clone();
    node.ledger.use_cluster_metadata(status.applied.is_some() && !status.voters.contains(&status.id));
    services.replica.record_journal().await.map_err(StartFailed)?;
    let (dispatcher_term, dispatcher) = {
        let ledger = node.ledger.own();
        (ledger.dispatcher_term(), ledger.dispatcher())
    };
    if let Some((id, incarnation)) = dispatcher {
        node.election.promoted(dispatcher_term, id, incarnation);
    }
    Ok(journal)
}

fn start_dispatcher(services: &Arc<Services>, arbiter: ArbiterHandle, journal: Arc<RaftJournal>, shutdown: &Shutdown) {
    let node = &services.node;
    let parts = DispatcherParts {
        config: DispatcherConfig { clock_compared: true, ..DispatcherConfig::default() },
        me: node.id,
        incarnation: node.incarnation,
        machine: node.ledger.clone(),
        journal,
        context: Arc::new(NodeOfDispatcher {
            node: node.clone(),
            replica: services.replica.clone(),
            handover: services.handover.clone(),
        }),
    };
    let dispatcher = node.dispatcher.clone();
    let start = move |signal| {
        let (parts, dispatcher) = (parts.clone(), dispatcher.clone());
        arbiter.spawn_fn(move || relais_dispatcher::start(parts, &dispatcher, signal));
    };
    let election = node.election.clone();
    supervisor::supervise(
        "dispatcher",
        (node.clock.clone(), node.health.clone()),
        shutdown.clone(),
        start,
        move || election.dispatcher_died(),
    );
}

/// Waits until this node knows the cluster's tokens. They decide whether HTTP may be served to other machines.
async fn wait_for_tokens(config: &StartConfig, services: &Services) {
    let tokens_arrive = async {
        while !knows_tokens(services).await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    if !config.http.ip().is_loopback() && !config.insecure_http {
        // If no token is known by then, the HTTP address is refused, with the reason.
        let _ = tokio::time::timeout(BOOTSTRAP_LIMIT, tokens_arrive).await;
    }
}

/// The first token may be in the last entry of the journal, which is applied only after an election.
async fn knows_tokens(services: &Services) -> bool {
    if lacks_metadata(&services.node) {
        return false;
    }

    let is_closed = services.node.ledger.read().needs_token();
    is_closed || !services.replica.has_ledger() || services.client.clone().wait_until_fresh().await.is_ok()
}

/// Whether this node has no cluster metadata yet.
fn lacks_metadata(node: &Node) -> bool {
    node.ledger.read().cluster().is_none()
}

fn start_http(
    config: &StartConfig,
    services: &Arc<Services>,
    is_new_cluster: bool,
) -> Result<actix_web::dev::ServerHandle, StartFailed> {
    let node = &services.node;
    // A node without a journal that finds no dispatcher does not know the tokens. It may serve other machines all the
    // same, because it asks another node about each token.
    let has_tokens = !is_new_cluster && lacks_metadata(node) || node.ledger.read().needs_token();
    relais_api::may_bind(config.http, has_tokens, config.insecure_http).map_err(StartFailed)?;
    let http_config = relais_api::HttpConfig {
        addr: config.http,
        certificate: certificate_files(config),
        insecure: config.insecure_http,
        names: host_names(config),
        origin: config.advertise_http.as_deref().and_then(origin_of),
    };
    let api = {
        // The tasks that follow the ledger's events for clients run where the events come from.
        let _within = node.runtime.enter();
        relais_api::Api::new(http_config, Arc::new(ApiBackend(services.clone())))
    };
    let (server, addr) = api.serve().map_err(StartFailed::of)?;
    let secret = api.create_local_access(node.folders.path());
    let access = LocalAccess { http: addresses::on_this_machine(addr), secret };
    if let Err(error) = access.write(&node.folders) {
        tracing::warn!(%error, "`relais token create --data-dir` will not work until the next start");
    }
    services.forwarding.set_api(&api);
    let handle = server.handle();
    let serving = actix_rt::spawn(server);
    actix_rt::spawn(async move {
        let ended = serving.await;
        if !matches!(ended, Ok(Ok(()))) {
            tracing::error!(?ended, "the HTTP server has failed");
            vital::died("HTTP server");
        }
    });
    Ok(handle)
}

/// Returns the files of the certificate for HTTPS.
fn certificate_files(config: &StartConfig) -> CertificateFiles {
    match &config.http_tls {
        HttpTls::Cluster => {
            let identity = Folders::of(config.data_dir.clone()).identity();
            CertificateFiles { certificate: identity.join("http.pem"), key: identity.join("http-key.pem") }
        }
        HttpTls::Files { certificate, key } => CertificateFiles { certificate: certificate.clone(), key: key.clone() },
    }
}

/// Returns the host of the advertised URL, which clients may send in the `Host` header.
fn host_names(config: &StartConfig) -> Vec<String> {
    let url = config.advertise_http.as_deref().unwrap_or_default();
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let host = rest.split(['/', ':']).next().unwrap_or_default();
    if host.is_empty() { Vec::new() } else { vec![host.to_owned()] }
}

/// Returns what browsers send as the `Origin` of a page at this URL.
fn origin_of(url: &str) -> Option<String> {
    Some(reqwest::Url::parse(url).ok()?.origin())
        .filter(|origin| origin.is_tuple())
        .map(|origin| origin.ascii_serialization())
}

/// Prints the node's addresses and, for a new cluster, the command with which other machines join.
fn print_addresses(config: &StartConfig, node: &Node, join_line: Option<&str>) {
    let quic = match node.gateway_url() {
        Some(url) => format!("through {url}"),
        None => node.addresses.read().own().text(),
    };
    print_line(&format!("node {} `{}`: http://{}  QUIC {quic}", node.id, node.name, config.http));
    if let Some(line) = join_line {
        match config.listen.ip().is_loopback() && config.advertise.is_none() {
            true => print_line(&format!(
                "another node on this machine joins with (for 24 h; other machines can't reach --listen {}):\n  {line}",
                config.listen
            )),
            false => print_line(&format!("another machine joins with (for 24 h):\n  {line}")),
        }
    }
}

/// Bootstraps the cluster and creates its first join token.
async fn first_join_line(services: &Services) -> Result<String, StartFailed> {
    let created = tokio::time::timeout(BOOTSTRAP_LIMIT, services.admission.clone().first_token()).await;
    let (token, at) = created
        .map_err(|_| StartFailed("the new cluster did not start in time; the log says why".to_owned()))?
        .map_err(StartFailed)?;
    Ok(format!("relais start --join {at} --token {token}"))
}
