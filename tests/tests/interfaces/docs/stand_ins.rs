//! Local servers that replace the mail server and the HTTP API in the guides' examples.

use super::examples::Block;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

pub(super) struct StandIns {
    process: Child,
    smtp_port: String,
    http_port: String,
}

impl StandIns {
    /// Starts the servers, which record what they receive in `directory`.
    pub(super) fn start(directory: &Path) -> Self {
        let mut command = Command::new("python3");
        command.args(["-c", include_str!("stand_ins.py")]).current_dir(directory);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("python3 is installed");

        let mut ports = String::new();
        BufReader::new(process.stdout.as_mut().expect("a pipe")).read_line(&mut ports).expect("the ports");
        let (smtp_port, http_port) = ports.trim().split_once(' ').expect("two ports");
        Self { smtp_port: smtp_port.to_owned(), http_port: http_port.to_owned(), process }
    }

    pub(super) fn fill_in(&self, block: &Block) -> Block {
        block.replacing("$STAND_IN_SMTP_PORT", &self.smtp_port).replacing("$STAND_IN_HTTP_PORT", &self.http_port)
    }
}

impl Drop for StandIns {
    fn drop(&mut self) {
        // Waiting closes standard input, which stops the servers.
        drop(self.process.wait());
    }
}
