//! Starts an SFTP session with the system's `ssh`, which gets no configuration, key or agent of the machine.

use super::Settings;
use crate::error::{Error, Kind, Result};
use relais_formats::Sftp;
use russh_sftp::client::RawSftpSession;
use rustix::fs::{MemfdFlags, Mode};
use std::collections::HashMap;
use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};

const OPTIONS: [&str; 9] = [
    "StrictHostKeyChecking=yes",
    "HostKeyAlias=server",
    "GlobalKnownHostsFile=/dev/null",
    "UpdateHostKeys=no",
    "IdentitiesOnly=yes",
    "IdentityAgent=none",
    "NumberOfPasswordPrompts=1",
    "Ciphers=^aes128-gcm@openssh.com",
    "LogLevel=ERROR",
];
/// The size of reads and writes that every server accepts.
const PACKET: u64 = 32 << 10;

pub(super) struct Session {
    pub(super) sftp: RawSftpSession,
    pub(super) extensions: HashMap<String, String>,
    /// The size of one read or write.
    pub(super) packet: usize,
    _ssh: Child,
}

/// Files that exist only in memory, so that no credential reaches a disk.
#[derive(Default)]
struct MemoryFiles(Vec<File>);

impl MemoryFiles {
    /// Returns the path at which a child process can open `text`.
    fn add(&mut self, text: &str, mode: Mode) -> Result<String> {
        let mut file = File::from(rustix::fs::memfd_create("ssh", MemfdFlags::CLOEXEC)?);
        rustix::fs::fchmod(&file, mode)?;
        writeln!(file, "{text}")?;
        let path = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
        self.0.push(file);
        Ok(path)
    }
}

fn command(server: &Sftp, settings: &Settings, files: &mut MemoryFiles) -> Result<Command> {
    let mut ssh = Command::new("ssh");
    ssh.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    ssh.args(["-F", "/dev/null"]).args(OPTIONS.map(|option| format!("-o{option}")));
    ssh.arg(format!("-oUserKnownHostsFile={}", files.add(&format!("server {}", server.host_key), Mode::RUSR)?));
    // A server with an RSA key may sign only with SHA-1. Both sides still prefer SHA-2, and the key is pinned.
    if server.host_key.starts_with("ssh-rsa ") {
        ssh.args(["-oHostKeyAlgorithms=+ssh-rsa", "-oPubkeyAcceptedKeyTypes=+ssh-rsa"]);
    }
    match &server.private_key {
        Some(key) => ssh.arg("-i").arg(files.add(&settings.secret(key)?.replace('\r', ""), Mode::RUSR)?),
        None => ssh.args(["-oPubkeyAuthentication=no", "-oIdentityFile=none"]),
    };
    if let Some(password) = &server.password {
        let script = format!("#!/bin/sh\nexec cat {}", files.add(settings.secret(password)?, Mode::RUSR)?);
        ssh.env("SSH_ASKPASS", files.add(&script, Mode::RUSR | Mode::XUSR)?).env("SSH_ASKPASS_REQUIRE", "force");
    } else {
        ssh.arg("-oBatchMode=yes");
    }
    ssh.args(["-p", &server.port.to_string(), "-l", &server.user, "-s", "--", &server.host, "sftp"]);
    ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    Ok(ssh)
}

pub(super) async fn connect(server: &Sftp, settings: &Settings) -> Result<Session> {
    let mut files = MemoryFiles::default();
    let mut ssh = command(server, settings, &mut files)?.spawn().map_err(|error| {
        Kind::Failed.because(format!("`ssh` can't be started: {error}; install the OpenSSH client on this node"))
    })?;
    let pipes = ssh.stdout.take().zip(ssh.stdin.take()).zip(ssh.stderr.take());
    let ((stdout, stdin), mut stderr) = pipes.expect("all three streams are pipes");
    let mut complaint = tokio::spawn(async move {
        let mut text = Vec::new();
        let _ = (&mut stderr).take(8 << 10).read_to_end(&mut text).await;
        let _ = tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await;
        String::from_utf8_lossy(&text).into_owned()
    });
    let sftp = RawSftpSession::new(tokio::io::join(stdout, stdin));
    sftp.set_timeout(settings.timeout.as_secs());
    let version = tokio::select! {
        version = sftp.init() => version,
        text = &mut complaint => return Err(explain(&text.unwrap_or_default())),
    };
    let Ok(version) = version else {
        let _ = tokio::time::timeout(Duration::from_secs(5), ssh.wait()).await;
        drop(ssh);
        return Err(explain(&complaint.await.unwrap_or_default()));
    };
    let limits = if version.extensions.contains_key("limits@openssh.com") { sftp.limits().await.ok() } else { None };
    let packet = limits.map_or(PACKET, |limits| limits.max_read_len.min(limits.max_write_len)).clamp(PACKET, 128 << 10);
    Ok(Session { sftp, extensions: version.extensions, packet: packet as usize, _ssh: ssh })
}

fn explain(complaint: &str) -> Error {
    if complaint.contains("Host key verification failed") {
        Kind::Fatal.because(
            "the server's host key doesn't match the connection's `host_key`; ask the server's \
            administrator whether the key changed",
        )
    } else if complaint.contains("Permission denied (") {
        Kind::Fatal.because(
            "the server rejected the login; check `user` and the credentials. If you use a private key, it must not \
             have a passphrase",
        )
    } else {
        let cause = complaint.trim().lines().last().unwrap_or("the server didn't respond");
        Kind::Unreachable.because(format!(
            "{cause:.300}; check `host` and `port`, and make sure that this node can reach the server"
        ))
    }
}
