//! Receives what a program says of itself by systemd's protocol, `sd_notify(3)`.
//!
//! The socket has an abstract address. So it needs no file, and works for any user and in a container.
//!
//! Node.js can't open Unix datagram sockets, so a stream socket with the same address accepts one message per connection.

use relais_protocol::ids::{Fence, JobId};
use std::collections::BTreeSet;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram, UnixListener};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio::time::Instant;

const VARIABLE: &str = "NOTIFY_SOCKET";
const MESSAGE_BYTES_MAX: usize = 4096;
/// A connection that stays open mustn't keep later messages from being read.
const STREAM_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The attempts on this node that are instances which only finish their work.
pub type DrainingInstances = watch::Sender<BTreeSet<(JobId, Fence)>>;

/// What the program has said so far.
#[derive(Default)]
struct Said {
    is_ready: bool,
    is_stopping: bool,
    is_draining: bool,
    extended_until: Option<Instant>,
}

impl Said {
    fn add(&mut self, message: &str) {
        for assignment in message.lines().filter_map(|line| line.split_once('=')) {
            match assignment {
                ("READY", "1") => self.is_ready = true,
                ("STOPPING", "1") => self.is_stopping = true,
                // `STOPPING` doesn't say that a second copy may run. systemd ignores variables with this prefix.
                ("X_RELAIS_DRAINING", "1") => self.is_draining = true,
                ("EXTEND_TIMEOUT_USEC", micros) => {
                    let more = micros.parse().map(Duration::from_micros).unwrap_or_default();
                    self.extended_until = Instant::now().checked_add(more);
                }
                _ => {}
            }
        }
    }
}

/// The socket of one instance.
pub(super) struct NotifySocket(watch::Receiver<Said>);

impl NotifySocket {
    /// Opens the socket, and names it in `env`. It is closed when the result is dropped.
    pub(super) fn open(
        attempt: (JobId, Fence),
        env: &mut Vec<(String, String)>,
        draining: &DrainingInstances,
    ) -> io::Result<Self> {
        let name = format!("relais/{}/{}", std::process::id(), attempt.0);
        let sockets = Sockets::bind(&SocketAddr::from_abstract_name(&name)?)?;

        let (sender, said) = watch::channel(Said::default());
        tokio::spawn(receive(sockets, sender, attempt, draining.clone()));

        env.retain(|(variable, _)| variable != VARIABLE);
        env.push((VARIABLE.to_owned(), format!("@{name}")));
        Ok(Self(said))
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let said = self.0.borrow();
        if said.is_stopping {
            return Err("it sent STOPPING=1".to_owned());
        }
        if !said.is_ready {
            return Err(format!("it has not sent READY=1 to its {VARIABLE}"));
        }
        Ok(())
    }

    pub(super) fn asks_for_more_time(&self) -> bool {
        self.0.borrow().extended_until.is_some_and(|until| Instant::now() < until)
    }
}

struct Sockets {
    datagrams: tokio::net::UnixDatagram,
    streams: tokio::net::UnixListener,
}

impl Sockets {
    fn bind(address: &SocketAddr) -> io::Result<Self> {
        let datagrams = UnixDatagram::bind_addr(address)?;
        datagrams.set_nonblocking(true)?;
        let streams = UnixListener::bind_addr(address)?;
        streams.set_nonblocking(true)?;
        Ok(Self { datagrams: datagrams.try_into()?, streams: streams.try_into()? })
    }

    async fn next_message(&self) -> io::Result<Vec<u8>> {
        let mut message = Vec::with_capacity(MESSAGE_BYTES_MAX);
        tokio::select! {
            received = self.datagrams.recv_buf(&mut message) => received?,
            accepted = self.streams.accept() => {
                let mut stream = accepted?.0.take(MESSAGE_BYTES_MAX as u64);
                tokio::time::timeout(STREAM_TIMEOUT, stream.read_to_end(&mut message)).await??
            }
        };
        Ok(message)
    }
}

/// Reads all the time, because a sender blocks once a few messages wait.
async fn receive(sockets: Sockets, said: watch::Sender<Said>, attempt: (JobId, Fence), draining: DrainingInstances) {
    loop {
        let received = tokio::select! {
            received = sockets.next_message() => received,
            () = said.closed() => break,
        };
        let Ok(message) = received else {
            // The node may be out of file descriptors, so trying again at once would spin.
            tokio::time::sleep(RETRY_PAUSE).await;
            continue;
        };

        said.send_modify(|said| said.add(&String::from_utf8_lossy(&message)));
        if said.borrow().is_draining {
            draining.send_if_modified(|all| all.insert(attempt));
        }
    }
    draining.send_if_modified(|all| all.remove(&attempt));
}
