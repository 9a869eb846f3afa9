//! Keeps another program on the port of an instance from passing the instance's health check.
//!
//! A socket is another program's if it was there before the instance started, or if only processes outside of the instance
//! hold it. If the node may not see who holds a new socket, it takes that for the instance's.

use crate::executor::exec::blocking;
use procfs_core::net::{TcpNetEntries, TcpState};
use procfs_core::process::Stat;
use procfs_core::{ExplicitSystemInfo, FromRead, FromReadSI};
use relais_protocol::ids::JobId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::{fs, io};
use tokio::task::spawn_blocking;

/// A command like `docker run` has these programs listen for it.
const CONTAINER_DAEMONS: [&str; 5] = ["dockerd", "containerd-shim", "rootlesskit", "rootlessport", "conmon"];
/// Bounds the way up through parents, which can change while they are read.
const ANCESTORS_MAX: usize = 100;

type Inode = u64;

/// Watches the port of one instance.
#[derive(Clone)]
pub(super) struct PortWatch {
    port: u16,
    job: JobId,
    /// Whether the check connects to 127.0.0.1. A command could use any address.
    is_probed: bool,
    earlier: BTreeSet<Inode>,
}

impl PortWatch {
    /// Call it before the process starts.
    pub(super) async fn begin(port: u16, job: JobId, is_probed: bool) -> io::Result<Self> {
        let earlier = spawn_blocking(move || listeners(port)).await?;
        Ok(Self { port, job, is_probed, earlier: earlier.into_keys().collect() })
    }

    /// Fails if only other programs can have answered a check.
    pub(super) async fn check_owner(&self) -> Result<(), String> {
        let watch = self.clone();
        if blocking::call(move || watch.is_taken()).await.map_err(|error| error.to_string())? {
            return Err(format!("another program is using port {}; run `ss -ltnp` on the node to find it", self.port));
        }
        Ok(())
    }

    fn is_taken(&self) -> bool {
        let mut sockets = listeners(self.port);
        if self.is_probed {
            let best = sockets.values().filter_map(|address| precedence(*address)).min();
            sockets.retain(|_, address| best.is_some() && precedence(*address) == best);
        }
        !sockets.is_empty() && sockets.keys().all(|socket| self.is_foreign(*socket))
    }

    fn is_foreign(&self, socket: Inode) -> bool {
        if self.earlier.contains(&socket) {
            return true;
        }
        let holders = holders(socket);
        !holders.is_empty() && !holders.into_iter().any(|pid| self.may_be_own(pid))
    }

    /// Servers overwrite their environment with a title, so a child of this node without a job's id may be the instance.
    fn may_be_own(&self, mut pid: u32) -> bool {
        for _ in 0..ANCESTORS_MAX {
            if pid == std::process::id() {
                return true;
            }
            if let Some(job) = job_of(pid) {
                return job == self.job;
            }
            match name_and_parent(pid) {
                Some((name, _)) if CONTAINER_DAEMONS.contains(&name.as_str()) => return true,
                Some((_, parent)) => pid = parent,
                None => break,
            }
        }
        false
    }
}

/// Of the sockets that could take a connection to 127.0.0.1, the one with the lowest number does.
fn precedence(address: IpAddr) -> Option<u8> {
    match address.to_canonical() {
        IpAddr::V4(std::net::Ipv4Addr::LOCALHOST) => Some(0),
        IpAddr::V4(address) => address.is_unspecified().then_some(1),
        IpAddr::V6(address) => address.is_unspecified().then_some(2),
    }
}

fn listeners(port: u16) -> BTreeMap<Inode, IpAddr> {
    // Only the byte order matters for these tables.
    let is_little_endian = cfg!(target_endian = "little");
    let system = ExplicitSystemInfo { boot_time_secs: 0, ticks_per_second: 0, page_size: 0, is_little_endian };
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| TcpNetEntries::from_file(path, &system));

    let sockets = tables.into_iter().flatten().flat_map(|table| table.0);
    let listening = sockets.filter(|socket| socket.state == TcpState::Listen && socket.local_address.port() == port);
    listening.map(|socket| (socket.inode, socket.local_address.ip())).collect()
}

/// Returns the processes that have a socket open, of those that this user may inspect.
fn holders(socket: Inode) -> Vec<u32> {
    let entries = |folder: &str| fs::read_dir(folder).into_iter().flatten().flatten();
    let target = std::path::PathBuf::from(format!("socket:[{socket}]"));
    let holds = |pid: &u32| {
        entries(&format!("/proc/{pid}/fd")).any(|file| fs::read_link(file.path()).is_ok_and(|link| link == target))
    };

    entries("/proc").filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(holds).collect()
}

fn job_of(pid: u32) -> Option<JobId> {
    let environment = fs::read(format!("/proc/{pid}/environ")).ok()?;
    let id = environment.split(|byte| *byte == 0).find_map(|variable| variable.strip_prefix(b"RELAIS_JOB_ID="))?;
    str::from_utf8(id).ok()?.parse().ok()
}

fn name_and_parent(pid: u32) -> Option<(String, u32)> {
    let stat = Stat::from_file(format!("/proc/{pid}/stat")).ok()?;
    Some((stat.comm, stat.ppid.try_into().ok()?))
}
