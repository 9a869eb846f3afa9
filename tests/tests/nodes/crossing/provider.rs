//! Runs the OpenID Connect provider of `stored/provider.py`, which takes any device code for the same person.

use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

const SERVE: &str = "
import provider, released_node, sys
provider.KEY_FILE = sys.argv[1]
provider.create_key()
with released_node.serve(provider.Provider) as issuer:
    print(issuer, flush=True)
    sys.stdin.read()";

pub(super) struct Provider {
    process: Child,
    issuer: String,
}

impl Provider {
    pub(super) fn start(folder: &Path) -> Self {
        let mut command = Command::new("python3");
        command.args(["-B", "-c", SERVE]).arg(folder.join("provider.pem"));
        command.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/nodes/stored"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut provider = Self { process: command.spawn().expect("Python is installed"), issuer: String::new() };

        let output = BufReader::new(provider.process.stdout.take().expect("a pipe"));
        provider.issuer = output.lines().next().expect("the provider starts").expect("its address");
        provider
    }

    /// Returns settings of sign-on by which the person may submit jobs.
    pub(super) fn settings(&self) -> Value {
        let rule = json!({"group": "finance", "grants": [{"role": "submit"}]});
        json!({"issuer": self.issuer, "client_id": "relais", "rules": [rule]})
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
