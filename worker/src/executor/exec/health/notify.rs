//! Receives what a program says of itself by systemd's protocol, `sd_notify(3)`.
//!
//! The socket has an abstract address. So it needs no file, and works for any user and in a container.

use relais_protocol::ids::JobId;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const VARIABLE: &str = "NOTIFY_SOCKET";
const MESSAGE_BYTES_MAX: usize = 4096;

/// What the program has said so far.
#[derive(Default)]
struct Said {
    is_ready: bool,
    is_stopping: bool,
    extended_until: Option<Instant>,
}

impl Said {
    fn add(&mut self, message: &str) {
        for assignment in message.lines().filter_map(|line| line.split_once('=')) {
            match assignment {
                ("READY", "1") => self.is_ready = true,
                ("STOPPING", "1") => self.is_stopping = true,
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
    pub(super) fn open(job: JobId, env: &mut Vec<(String, String)>) -> io::Result<Self> {
        let name = format!("relais/{}/{job}", std::process::id());
        let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
        socket.set_nonblocking(true)?;

        let (sender, said) = watch::channel(Said::default());
        tokio::spawn(receive(tokio::net::UnixDatagram::from_std(socket)?, sender));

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
async fn receive(socket: tokio::net::UnixDatagram, said: watch::Sender<Said>) {
    let mut message = [0; MESSAGE_BYTES_MAX];
    loop {
        tokio::select! {
            Ok(length) = socket.recv(&mut message) => {
                said.send_modify(|said| said.add(&String::from_utf8_lossy(&message[..length])));
            }
            () = said.closed() => return,
        }
    }
}
