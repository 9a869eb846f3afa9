//! Ends the deploy that `deploys.py` has left open, and rolls a service back to a stored deploy.

use super::Opened;
use serde_json::{Value, json};

impl Opened {
    pub(super) fn end_deploys(&self) {
        self.await_deploy("updating", 2);

        // Deploy 3 has failed, and deploy 4 has gone back to deploy 2.
        let before = self.await_deploy("reverted", 4);
        self.post("/v1/services/reverted:rollback", &json!({"to": 1}));

        let after = self.await_deploy("reverted", 5);
        assert_eq!(after["deploy"]["restores"], 1);
        assert_ne!(after["files"], before["files"], "each deploy has its own script");
    }

    /// Waits until this deploy has succeeded and the service is healthy, and returns the service.
    fn await_deploy(&self, name: &str, number: u64) -> Value {
        self.await_answer("the success of a deploy", &format!("/v1/services/{name}"), |service| {
            let deploy = &service["deploy"];
            deploy["number"] == number && deploy["state"] == "succeeded" && service["status"] == "healthy"
        })
    }
}
