//! Keeps another program on the port of an instance from passing the instance's health check.
//!
//! A socket is another program's if it was there before the instance started, or if only processes outside of the instance
//! hold it. If the node may not see who holds a new socket, it takes that for the instance's.

use crate::executor::exec::blocking;
use relais_protocol::ids::JobId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::{fs, io};
use tokio::task::spawn_blocking;

/// The state of a listening socket in the kernel's tables.
const LISTEN: &str = "0A";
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
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(|line| listener(line, port)).collect()
}

fn listener(line: &str, port: u16) -> Option<(Inode, IpAddr)> {
    let columns: Vec<&str> = line.split_whitespace().collect();
    let [_, local, _, LISTEN, _, _, _, _, _, inode, ..] = columns[..] else { return None };
    let (host, own_port) = local.split_once(':')?;
    if u16::from_str_radix(own_port, 16) != Ok(port) {
        return None;
    }

    // The kernel prints each four bytes of an address as a number of this machine.
    let mut bytes = Vec::new();
    for start in (0..host.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(host.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let address = match <[u8; 4]>::try_from(bytes) {
        Ok(short) => IpAddr::from(short),
        Err(long) => IpAddr::from(<[u8; 16]>::try_from(long).ok()?),
    };
    Some((inode.parse().ok()?, address))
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
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
    Some((name.to_owned(), rest.split_whitespace().nth(1)?.parse().ok()?))
}
