//! Checks the health of a service's instance while it runs, and lists the healthy ones of this node.

mod balancer;
mod notify;
mod port;

pub use notify::DrainingInstances;

use crate::executor::Task;
use crate::lease::AttemptLease;
use crate::spawner::{ProcessSpec, RunAs, Spawner};
use balancer::Probes;
use notify::NotifySocket;
use parking_lot::Mutex;
use port::PortWatch;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::services::service::{HealthCheck, Instance, Probe};
use relais_protocol::time::duration_text;
use std::collections::BTreeMap;
use std::fs::File;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

/// An instance without a health check is healthy once it has run for this time.
const UNCHECKED_AFTER: Duration = Duration::from_secs(1);
/// It has this time to open its port, if another program has that port, perhaps at another address.
const UNCHECKED_PORT_LIMIT: Duration = Duration::from_secs(90);
/// Until an instance is healthy, the pause between two checks is a quarter of its age, but at least this.
const FIRST_PAUSE: Duration = Duration::from_millis(25);

/// The attempts on this node that are healthy instances.
pub type HealthyInstances = watch::Sender<BTreeMap<(JobId, Fence), HealthyInstance>>;

/// An instance that has passed its health check.
#[derive(Debug)]
pub struct HealthyInstance {
    /// The name of its service.
    pub service: String,
    /// Whether it has stayed healthy for the `healthy_for` of its order.
    pub is_proven: bool,
    probes: Mutex<Probes>,
}

impl HealthyInstance {
    /// Notes that a load balancer was told of this instance.
    pub fn note_probe(&self) {
        self.probes.lock().note(Instant::now());
    }

    /// Returns how long it can still get requests after it has left the list.
    pub(super) fn pause_before_stop(&self) -> Duration {
        self.probes.lock().pause(Instant::now())
    }
}

/// The entry of an attempt in that list. Dropping it removes the entry.
struct Listed<'a>(&'a HealthyInstances, (JobId, Fence));

impl Listed<'_> {
    fn set_proven(&self) {
        self.0.send_modify(|all| {
            if let Some(own) = all.get_mut(&self.1) {
                own.is_proven = true;
            }
        });
    }
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|all| drop(all.remove(&self.1)));
    }
}

/// The surroundings of an instance's process, which the command of a check gets, too.
pub(super) struct Surroundings {
    /// The words before the command.
    prefix: Vec<String>,
    env: Vec<(String, String)>,
    cwd: PathBuf,
    user: Option<RunAs>,
    lease: Option<AttemptLease>,
}

impl Surroundings {
    pub(super) fn of(start: &ProcessSpec, prefix: Vec<String>) -> Self {
        // With the fencing token, the spawner would take the end of a check for the end of the attempt.
        let env = start.env.iter().filter(|(name, _)| name != "RELAIS_FENCE").cloned().collect();
        Self { prefix, env, cwd: start.cwd.clone(), user: start.user.clone(), lease: start.lease }
    }

    async fn run(&self, spawner: &Spawner, command: &[String]) -> Result<(), String> {
        let argv: Vec<String> = self.prefix.iter().chain(command).cloned().collect();
        let path = self.env.iter().find(|(name, _)| name == "PATH").map_or("", |(_, path)| path);
        let name = argv.first().map_or("", String::as_str);
        let path = if name.contains('/') { "" } else { path };
        let found = super::program::search_in_background(name.to_owned(), path.to_owned(), self.cwd.clone()).await;
        let nowhere = || File::options().write(true).open("/dev/null").map_err(|error| error.to_string());
        let start = ProcessSpec {
            program: found.ok_or_else(|| format!("the health check command `{name}` was not found"))?,
            env: self.env.clone(),
            cwd: self.cwd.clone(),
            stdin: None,
            stdout: nowhere()?.into(),
            stderr: nowhere()?.into(),
            lease: self.lease,
            group: None,
            user: self.user.clone(),
            umask: None,
            clean_up: None,
            argv,
        };
        match spawner.run(start).exit().await.map_err(|error| error.to_string())?.code {
            Some(0) => Ok(()),
            Some(code) => Err(format!("the health check command failed with exit code {code}")),
            None => Err("the health check command was killed by a signal".to_owned()),
        }
    }
}

/// The parts of a health check that must exist before the process starts.
#[derive(Default)]
pub(super) struct Sensors {
    notify: Option<NotifySocket>,
    port: Option<PortWatch>,
}

impl Sensors {
    /// Sets them up if the task is an instance, and adds the variables that its process needs to `env`.
    pub(super) async fn prepare(
        task: &Task,
        env: &mut Vec<(String, String)>,
        draining: &DrainingInstances,
    ) -> std::io::Result<Self> {
        let mut sensors = Self::default();
        let Some(instance) = JobRole::of_order(&task.fields).instance() else { return Ok(sensors) };
        let probe = instance.of.health.as_ref().map(|check| &check.probe);

        if probe == Some(&Probe::Notify) {
            sensors.notify = Some(NotifySocket::open((task.job, task.fence), env, draining)?);
        } else if let Some(port) = instance.of.port {
            let is_probed = matches!(probe, Some(Probe::Http(probed, _) | Probe::Tcp(probed)) if *probed == port);
            sensors.port = Some(PortWatch::begin(port, task.job, is_probed).await?);
        }
        Ok(sensors)
    }
}

/// Watches one instance.
pub(super) struct HealthWatch<'a> {
    pub(super) instance: &'a Instance,
    pub(super) attempt: (JobId, Fence),
    /// `None` if the cluster does not know deploys yet.
    pub(super) healthy_for: Option<Duration>,
    pub(super) sensors: &'a Sensors,
    pub(super) surroundings: Surroundings,
    pub(super) spawner: &'a Spawner,
    pub(super) healthy: &'a HealthyInstances,
}

impl<'a> HealthWatch<'a> {
    /// Lists the instance from its first successful check on. Returns the reason once it is unhealthy.
    pub(super) async fn until_unhealthy(self) -> String {
        let Some(check) = &self.instance.of.health else { return self.without_check().await };

        let client =
            reqwest::Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none()).pool_max_idle_per_host(0);
        // Health checks use plain HTTP, so they mustn't depend on the machine's CA store.
        let client = match client.tls_certs_only([]).build() {
            Ok(client) => client,
            Err(error) => return format!("its health can't be checked: {error}"),
        };

        match self.first_success(check, &client).await {
            Ok(()) => self.keep_checking(check, &client).await,
            Err(why) => why,
        }
    }

    async fn without_check(&self) -> String {
        let began = Instant::now();
        sleep(UNCHECKED_AFTER).await;
        while let Some(port) = &self.sensors.port
            && let Err(why) = port.check_owner().await
        {
            if began.elapsed() >= UNCHECKED_PORT_LIMIT {
                return why;
            }
            sleep(UNCHECKED_AFTER).await;
        }

        let listed = self.list();
        if let Some(healthy_for) = self.healthy_for {
            sleep(healthy_for).await;
            listed.set_proven();
        }
        std::future::pending().await
    }

    async fn first_success(&self, check: &HealthCheck, client: &reqwest::Client) -> Result<(), String> {
        let began = Instant::now();
        let every = Duration::from_millis(check.every_ms);
        let limit_ms = check.start_period_ms + check.every_ms * u64::from(check.failures);

        loop {
            let checked = match (self.check(check, client).await, &self.sensors.port) {
                (Err(why), _) => {
                    Err(format!("{why}; if the service needs more time to start, increase `health.start_period`"))
                }
                (Ok(()), Some(port)) => port.check_owner().await,
                (Ok(()), None) => Ok(()),
            };
            let Err(why) = checked else { return Ok(()) };

            let is_extended = self.sensors.notify.as_ref().is_some_and(NotifySocket::asks_for_more_time);
            if began.elapsed() >= Duration::from_millis(limit_ms) && !is_extended {
                return Err(format!("it did not become healthy within {}: {why}", duration_text(limit_ms)));
            }
            sleep((began.elapsed() / 4).max(FIRST_PAUSE).min(every)).await;
        }
    }

    /// The instance is proven by two successful checks that lie `healthy_for` apart, with no failed one between them.
    async fn keep_checking(&self, check: &HealthCheck, client: &reqwest::Client) -> String {
        let listed = self.list();
        let every = Duration::from_millis(check.every_ms);
        let mut to_prove = self.healthy_for;
        let mut passing_since = Some(Instant::now());
        let mut failures = 0;

        loop {
            let proof_at = passing_since.zip(to_prove).map(|(since, time)| since + time);
            let regular_at = Instant::now() + every;
            let check_at = proof_at.map_or(regular_at, |at| at.min(regular_at));
            sleep_until(check_at).await;

            if let Err(why) = self.check(check, client).await {
                failures += 1;
                passing_since = None;
                if failures >= check.failures {
                    return format!("it became unhealthy: {why}");
                }
                continue;
            }

            failures = 0;
            passing_since.get_or_insert_with(Instant::now);
            if proof_at == Some(check_at) {
                to_prove = None;
                listed.set_proven();
            }
        }
    }

    fn list(&self) -> Listed<'a> {
        let entry =
            HealthyInstance { service: self.instance.service.clone(), is_proven: false, probes: Mutex::default() };
        self.healthy.send_modify(|all| drop(all.insert(self.attempt, entry)));
        Listed(self.healthy, self.attempt)
    }

    async fn check(&self, check: &HealthCheck, client: &reqwest::Client) -> Result<(), String> {
        let probe = async {
            match &check.probe {
                Probe::Tcp(port) => {
                    let connected = TcpStream::connect((Ipv4Addr::LOCALHOST, *port)).await;
                    connected.map(drop).map_err(|_| format!("127.0.0.1:{port} isn't accepting connections"))
                }
                Probe::Http(port, path) => match client.get(format!("http://127.0.0.1:{port}{path}")).send().await {
                    Ok(answer) if answer.status().as_u16() < 400 => Ok(()),
                    Ok(answer) => Err(format!("GET {path} returned status {}", answer.status().as_u16())),
                    Err(error) if error.is_connect() => Err(format!("127.0.0.1:{port} isn't accepting connections")),
                    Err(_) => Err(format!("GET {path} got no HTTP response")),
                },
                Probe::Notify => self.sensors.notify.as_ref().ok_or("it has no NOTIFY_SOCKET")?.check(),
                Probe::Command(command) => self.surroundings.run(self.spawner, command).await,
            }
        };
        let limited = tokio::time::timeout(Duration::from_millis(check.timeout_ms), probe).await;
        limited.unwrap_or_else(|_| {
            Err(format!(
                "the health check took longer than its `health.timeout` of {}",
                duration_text(check.timeout_ms)
            ))
        })
    }
}
