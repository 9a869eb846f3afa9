//! Receives what a program says of itself by systemd's protocol, `sd_notify(3)`.
//!
//! The socket has an abstract address. So it needs no file, and works for any user and in a container.

use relais_protocol::ids::{Fence, JobId};
use std::collections::BTreeSet;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const VARIABLE: &str = "NOTIFY_SOCKET";
const MESSAGE_BYTES_MAX: usize = 4096;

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
        let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
        socket.set_nonblocking(true)?;

        let (sender, said) = watch::channel(Said::default());
        tokio::spawn(receive(tokio::net::UnixDatagram::from_std(socket)?, sender, attempt, draining.clone()));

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

/// Reads all the time, because a sender blocks once a few messages wait.
async fn receive(
    socket: tokio::net::UnixDatagram,
    said: watch::Sender<Said>,
    attempt: (JobId, Fence),
    draining: DrainingInstances,
) {
    let mut message = [0; MESSAGE_BYTES_MAX];
    loop {
        tokio::select! {
            Ok(length) = socket.recv(&mut message) => {
                said.send_modify(|said| said.add(&String::from_utf8_lossy(&message[..length])));
                if said.borrow().is_draining {
                    draining.send_if_modified(|all| all.insert(attempt));
                }
            }
            () = said.closed() => break,
        }
    }
    draining.send_if_modified(|all| all.remove(&attempt));
}
