//! The steps of an upgrade on the machine of a node. They are shell commands, which run here or over SSH with the rights of
//! the operator: a node usually may not write to its own program.

use crate::shared::failure::Failure;
use relais_client::types;
use relais_host::metrics::machine_id;
use std::cell::OnceCell;
use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

/// Prints the path of the program. The id of a process in a container is that of another process outside of it.
const FIND: &str = r#"
ls -l "/proc/$pid/fd" | grep -q /journal/current/ ||
    { echo "process $pid is not a Relais node, or belongs to another user" >&2; exit 1; }
program=$(readlink "/proc/$pid/exe")
printf %s "${program% (deleted)}""#;

/// Stores standard input beside the program. Prints its version, unless the node runs the same program.
const COPY: &str = r#"
cat > "$program.incoming"
chmod --reference "$program" "$program.incoming"
chown --reference "$program" "$program.incoming" || true
if cmp -s "$program.incoming" "/proc/$pid/exe" && cmp -s "$program.incoming" "$program"
then echo same
else "$program.incoming" --version
fi"#;

/// Several nodes can share one program, so it may be the new one already.
const INSTALL: &str = r#"
cmp -s "$program.incoming" "$program" && exit
sync "$program.incoming"
ln -f "$program" "$program.previous"
mv -f "$program.incoming" "$program"
sync "${program%/*}/""#;

const WAIT: &str = r#"
until [ "/proc/$pid/exe" -ef "$program" ]; do
    sleep 0.1
    [ -e "/proc/$pid/exe" ] || { sleep 1; [ -e "/proc/$pid/exe" ]; } || { echo "its process exited" >&2; exit 1; }
    [ $((tenths -= 1)) -gt 0 ] || { echo "it did not stop in time" >&2; exit 1; }
done"#;

/// The machine of a node, and its process there.
pub(super) struct Machine {
    name: String,
    pid: u64,
    /// The command that runs its last argument in a shell on the machine.
    shell: String,
    /// The path of the node's program. [`Machine::copy`] finds it.
    program: OnceCell<String>,
}

impl Machine {
    pub(super) fn of(node: &types::Node, ssh: Option<&str>) -> Result<Self, Failure> {
        let name = node.name.clone();
        // The name becomes a part of a command.
        crate::operations::nodes::path(&name)?;
        let shell = match ssh {
            Some(ssh) => ssh.replace("{node}", &name),
            None if node.machine == machine_id() => "sh -c".to_owned(),
            None => {
                return Err(Failure::Usage(format!(
                    "{name} is on another machine; specify how to connect to that machine, for example with --ssh 'ssh \
                     root@{{node}}'"
                )));
            }
        };
        Ok(Self { name, pid: node.pid, shell, program: OnceCell::new() })
    }

    pub(super) fn program(&self) -> &str {
        self.program.get().map_or("", String::as_str)
    }

    /// Copies `binary` to the machine, and checks that it runs there. Returns its version, or `None` if the node runs it
    /// already.
    pub(super) async fn copy(&self, binary: &Path) -> Result<Option<String>, Failure> {
        let file = File::open(binary)
            .map_err(|error| Failure::Usage(format!("can't read {}: {error}; check --binary", binary.display())))?;
        let failed = |why: Failure| {
            Failure::Local(format!(
                "can't prepare the new binary for {}: {why}. Check that --binary is a Relais build for that machine, and \
                 that you have permission to replace the node's binary",
                self.name
            ))
        };
        let program = self.run(FIND, Stdio::null()).await.map_err(failed)?;
        self.program.get_or_init(|| program);
        let version = self.run(COPY, file.into()).await.and_then(|text| match text.strip_prefix("relais ") {
            Some(version) => Ok(version.split_whitespace().next().map(str::to_owned)),
            None if text == "same" => Ok(None),
            None => Err(Failure::Local("the binary didn't print a Relais version".to_owned())),
        });
        if !matches!(version, Ok(Some(_))) {
            self.clean_up().await;
        }
        version.map_err(failed)
    }

    /// Puts the copy in the place of the node's program.
    pub(super) async fn install(&self) -> Result<(), Failure> {
        self.step(INSTALL).await
    }

    /// Tells the node to start again.
    pub(super) async fn signal(&self) -> Result<(), Failure> {
        self.step(r#"kill -USR2 "$pid""#).await
    }

    /// Waits until the process runs the new program.
    pub(super) async fn wait_for_restart(&self, limit: Duration) -> Result<(), Failure> {
        self.step(&format!("tenths={}{WAIT}", limit.as_millis() / 100)).await
    }

    /// Deletes the temporary file. If it remains, the next upgrade replaces it.
    pub(super) async fn clean_up(&self) {
        let _ = self.step(r#"rm -f "$program.incoming""#).await;
    }

    async fn step(&self, script: &str) -> Result<(), Failure> {
        self.run(script, Stdio::null()).await.map(drop)
    }

    /// Runs a script with the variables `pid` and `program`. Returns what it prints.
    async fn run(&self, script: &str, input: Stdio) -> Result<String, Failure> {
        let script = format!("set -eu; pid={} program={}\n{script}", self.pid, quote(self.program()));
        // The login shell on the other machine can be any.
        let line = format!("{} {}", self.shell, quote(&format!("sh -c {}", quote(&script))));
        let output = Command::new("sh").args(["-c", &line]).stdin(input).output().await?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        match (output.status.success(), text(&output.stderr)) {
            (true, _) => Ok(text(&output.stdout)),
            (false, error) if error.is_empty() => Err(Failure::Local(format!("a command failed ({})", output.status))),
            (false, error) => Err(Failure::Local(error)),
        }
    }
}

/// Makes one word for a shell of `text`.
fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
