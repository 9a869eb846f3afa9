//! Starts a node, creating its parts in dependency order.

mod http;
mod processes;
mod storage;

use super::actors::NodeOfDispatcher;
use super::facts::{facts, note_isolation, possible_users};
use super::inbound::NodeInbound;
use super::runtime::CoreRuntime;
use super::services::{Services, ServicesParts};
use super::signals::StopSignals;
use super::worker::{CustomHandlers, JobSetup, open_output, space_to_leave, start_worker};
use super::{StartFailed, addresses, container_engine, election_thread, own_address, service_manager, term};
use crate::base::journal_link::JournalLink;
use crate::base::logging::print_line;
use crate::base::node::{Node, NodeParts};
use crate::base::state_writer::StateWriter;
use crate::base::supervisor::{self, Shutdown};
use crate::base::vital;
use crate::cluster::certificates::http_names;
use crate::cluster::{fitness, health_command};
use crate::jobs::node_artifacts::shelf::Shelf;
use actix_rt::ArbiterHandle;
use futures::FutureExt;
use parking_lot::Mutex;
use processes::Processes;
use relais_core::dispatcher::DispatcherConfig;
use relais_dispatcher::DispatcherParts;
use relais_host::clock::Clock;
use relais_host::config::StartConfig;
use relais_host::entropy;
use relais_journal::{Journal, RaftJournal, Store};
use relais_protocol::ids::Incarnation;
use relais_protocol::jobs::limits::LABEL;
use relais_protocol::nodes::node::{NODE_LABEL, NodeFacts, USERS_LABEL};
use relais_transport::{Net, NetConfig, VersionRange};
use relais_worker::spawner::Spawner;
use std::sync::Arc;
use std::time::Duration;
use storage::Storage;
use tokio::runtime::Handle;

/// After a recovery, nobody hurries to dial the lost voters. If they return together, they must hear of the new history before
/// they elect one of themselves. Without any delay, nodes that start together would often replace their first connection.
const DIAL_DELAY_AFTER_RESTART: Duration = Duration::from_millis(100);

/// The protocol versions that this build supports.
const VERSIONS: VersionRange = VersionRange { min: 1, max: 1 };
/// Time for the first node to bootstrap its cluster.
const BOOTSTRAP_LIMIT: Duration = Duration::from_secs(20);

pub(super) struct Running {
    pub(super) services: Arc<Services>,
    pub(super) journal: Arc<RaftJournal>,
    pub(super) net: Net,
    pub(super) server: actix_web::dev::ServerHandle,
    pub(super) shutdown: Shutdown,
    /// Time for running jobs to finish when the node is stopped.
    pub(super) stop_timeout: Duration,
    pub(super) spawner: Option<Spawner>,
}

pub(super) async fn start(
    config: StartConfig,
    custom: Option<CustomHandlers<'_>>,
    runtime: &CoreRuntime,
) -> Result<(Running, StopSignals), StartFailed> {
    // Reject bad settings before the data directory is touched.
    addresses::check_ports(&config)?;
    http::check_certificate(&config)?;
    let processes = processes::prepare(&config)?;

    let clock = Clock::from_env();
    let (storage, store) = storage::open(&config, &clock).await?;
    let is_new_cluster = storage.identity.is_new_cluster;
    let stored = storage.dir.node().clone();
    let facts = describe_node(&config, &stored.name, &processes, custom).await;
    let services = create_services(&config, storage, facts, clock, &runtime.handle)?;
    let node = &services.node;

    // Other nodes would reject a certificate that expired while this node was down.
    if node.identity.read().ca.can_sign() {
        services.certificates.renew().await;
    }
    let net = start_transport(&config, &services, stored.gateway_url)?;
    let journal = start_journal(&services, store, &runtime.handle).await?;
    if is_new_cluster {
        journal.bootstrap().await.map_err(|error| StartFailed(format!("cannot initialize the journal: {error}")))?;
    }

    let shutdown = Shutdown::default();
    start_dispatcher(&services, runtime.arbiter.clone(), journal.clone(), &shutdown);
    let Processes { users, groups, spawner } = processes;
    let containers = container_engine::start(node, &config);
    let setup = JobSetup { groups, users, containers, api: addresses::from_own_machine(config.http) };
    start_worker(&services, spawner.clone(), custom, setup, stored.dispatcher_term, &shutdown);
    start_background_work(&config, &services, spawner.as_ref()).await?;

    let join_line = if is_new_cluster { Some(first_join_line(&services).await?) } else { None };
    http::wait_until_safe(&config, &services).await;
    // A service manager may stop the node as soon as it is serving, so the signal handlers come first.
    let signals = StopSignals::listen(spawner.as_ref())?;
    let server = http::serve(&config, &services, is_new_cluster)?;
    node.begin_to_serve();
    service_manager::ready();
    print_addresses(&config, node, join_line.as_deref());

    let stop_timeout = Duration::from_millis(config.stop_timeout_ms);
    Ok((Running { services, journal, net, server, shutdown, stop_timeout, spawner }, signals))
}

/// Returns the capacity, labels and job kinds that the node advertises to the dispatcher.
async fn describe_node(
    config: &StartConfig,
    name: &str,
    processes: &Processes,
    custom: Option<CustomHandlers<'_>>,
) -> NodeFacts {
    let mut facts = facts(config, name);
    note_isolation(&mut facts, config, &processes.users, processes.spawner.as_ref()).await;
    if !config.witness {
        facts.labels.extend(processes.groups.iter().map(|groups| (LABEL.to_owned(), groups.limited().to_owned())));
        facts.labels.extend(possible_users(config).map(|users| (USERS_LABEL.to_owned(), users)));
        facts.labels.entry(NODE_LABEL.to_owned()).or_insert_with(|| name.to_owned());
        facts.kinds = custom.iter().flat_map(|custom| custom.handlers.kinds()).map(str::to_owned).collect();
    }
    facts
}

fn create_services(
    config: &StartConfig,
    Storage { dir, identity: loaded, reserve }: Storage,
    mut facts: NodeFacts,
    clock: Clock,
    runtime: &Handle,
) -> Result<Arc<Services>, StartFailed> {
    let stored = dir.node().clone();
    let folders = dir.folders().clone();
    let is_moved = dir.is_moved();

    let output_clock = clock.clone();
    let output = open_output(config, folders.output(), stored.name.clone())?.with_clock(move || output_clock.unix());
    let addresses = own_address::address_book(config, loaded.identity.node, &stored);
    own_address::update_facts(&mut facts, config, addresses.own().addr);

    let dir = Arc::new(Mutex::new(dir));
    let state_file = StateWriter::open(dir.clone(), folders.clone(), reserve.clone(), stored.dispatcher_term)
        .map_err(|e| StartFailed(format!("cannot start the thread that writes the node's state: {e}")))?;
    let node = Node::new(NodeParts {
        id: loaded.identity.node,
        name: stored.name,
        incarnation: stored.incarnation,
        clock,
        runtime: runtime.clone(),
        addresses,
        is_worker_only: stored.worker_only,
        is_ephemeral: stored.ephemeral,
        facts,
        identity: loaded.identity,
        folders,
        state_file,
    });

    let shelf = Shelf::new(node.folders.artifacts(), config.max_artifacts, space_to_leave(config));
    let http_names = http_names(config, &node.name);
    let own_certificate = http::own_certificate(config);
    let seed = entropy::random_u64();
    Ok(Services::new(
        node,
        ServicesParts {
            dir,
            is_moved,
            output,
            shelf,
            seed,
            min_free: config.min_free,
            reserve,
            http_names,
            own_certificate,
        },
    ))
}

async fn start_background_work(
    config: &StartConfig,
    services: &Arc<Services>,
    spawner: Option<&Spawner>,
) -> Result<(), StartFailed> {
    let node = &services.node;
    // The first health check runs before the loops, so that an unhealthy node never reports itself as fit.
    if let Some(command) = config.health_command.clone() {
        health_command::start(node.clone(), command).await;
    }
    services.run();
    if let Some(spawner) = spawner {
        vital::spawn(&node.runtime, "process check", fitness::processes::watch(node.clone(), spawner.clone()));
        vital::spawn(&node.runtime, "death notice", super::death_notice::keep_current(node.clone(), spawner.clone()));
    }
    vital::spawn(&node.runtime, "own address", own_address::follow(node.clone(), Arc::new(config.clone())));
    vital::spawn(&node.runtime, "dispatcher tasks", term::follow(services.clone()));

    // The election starts last, because it can make this node the dispatcher right away.
    election_thread::start(services, entropy::random_u64())
        .map_err(|e| StartFailed(format!("cannot start the election thread: {e}")))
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
                "to add another node on this machine, run this command (valid for 24 h; other machines can't reach --listen \
                 {}):\n  {line}",
                config.listen
            )),
            false => print_line(&format!("to add another machine, run this command on it (valid for 24 h):\n  {line}")),
        }
    }
}

/// Bootstraps the cluster and creates its first join token.
async fn first_join_line(services: &Services) -> Result<String, StartFailed> {
    let created = tokio::time::timeout(BOOTSTRAP_LIMIT, services.admission.clone().first_token()).await;
    let (token, at) = created
        .map_err(|_| StartFailed("the new cluster did not start in time; see the log for details".to_owned()))?
        .map_err(StartFailed)?;
    Ok(format!("relais start --join {at} --token {token}"))
}
