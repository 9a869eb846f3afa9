//! The stored clusters have teams, so a finished upgrade limits each secret, connection and channel that was open to all queues.
//! A restore finishes it at once. The work that the other modules finish shows that the new scopes are wide enough.

use super::Opened;
use serde_json::{Value, json};

const KINDS: [&str; 3] = ["secrets", "connections", "channels"];

impl Opened {
    /// Removes the fields of a stored answer that change with those scopes.
    pub(super) fn without_open_scopes(&self, target: &str, mut shown: Value) -> Value {
        let Some(kind) = KINDS.into_iter().find(|kind| target.starts_with(&format!("/v1/{kind}"))) else {
            return shown;
        };
        let definitions = match shown.get(kind) {
            Some(_) => shown[kind].as_array_mut().expect("a list").as_mut_slice(),
            None => std::slice::from_mut(&mut shown),
        };

        for definition in definitions.iter_mut().filter_map(Value::as_object_mut) {
            if self.is_restored() && definition.get("queues") == Some(&json!([])) {
                definition.remove("queues");
                definition.remove("updated_at");
                // A secret keeps its version, because its value is sealed for it.
                if kind != "secrets" {
                    definition.remove("version");
                }
            }
            // The only stored warning is about a channel whose secret is open, and the upgrade closes that.
            definition.remove("warnings");
        }
        shown
    }

    pub(super) fn await_scopes(&self) {
        for kind in KINDS {
            self.cluster.until("a scope for each definition", |_| {
                let listed = self.get(&format!("/v1/{kind}"));
                listed[kind].as_array()?.iter().all(|definition| definition["queues"] != json!([])).then_some(())
            });
        }
    }
}
