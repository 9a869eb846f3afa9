//! The request for a node's certificate, with which a node joins or renews, and how long the certificate is valid.

use relais_host::failure::OperationFailed;
use relais_protocol::feature::{Feature, rules_of};
use relais_protocol::fields::Fields;
use relais_protocol::ids::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

/// Validity of a node's certificate, in days.
pub(crate) const CERTIFICATE_DAYS: u32 = 90;

/// The request of a machine that wants to join the cluster.
#[derive(Debug, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The secret of its join token. A node that renews its certificate sends the old certificate (DER), which may have
    /// expired.
    pub secret: Vec<u8>,
    /// The name that it requests.
    pub name: String,
    /// Its certificate signing request, DER.
    pub signing_request: Vec<u8>,
    /// The version of its software.
    pub version: String,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields,
}

/// The reply to a join request.
#[derive(Debug, Serialize, Deserialize)]
pub enum JoinReply {
    /// The machine is a node now.
    Admitted {
        /// The cluster.
        cluster: ClusterId,
        /// The id of the new node.
        node: NodeId,
        /// The certificate of the new node, PEM.
        certificate: String,
        /// The certificates of the CAs to trust, PEM. The first one issues certificates.
        ca: String,
        /// The nodes: id, name, QUIC address. A node with a host name follows again with that, which version 0.6.0 skips.
        peers: Vec<(NodeId, String, String)>,
    },
    /// The request was refused, with the reason.
    Refused(String),
    /// The cluster can't decide now, for this reason. It may have stored the request, which is safe to repeat.
    Unavailable(String),
}

impl JoinRequest {
    /// Returns the reply for a failure, in a form that the sender can read.
    pub(crate) fn reply_for(&self, failed: OperationFailed) -> JoinReply {
        match failed {
            OperationFailed::Unavailable(why) if Feature::JoinRetries.is_in(rules_of(&self.version)) => {
                JoinReply::Unavailable(why)
            }
            OperationFailed::Unavailable(why) | OperationFailed::Refused(why) => JoinReply::Refused(why),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_can_read_it_is_told_to_ask_again() {
        let reply = |version: &str, failed| {
            let (secret, signing_request) = (Vec::new(), Vec::new());
            JoinRequest {
                secret,
                name: "n2".into(),
                signing_request,
                version: version.into(),
                fields: Fields::default(),
            }
            .reply_for(failed)
        };
        let passing = || OperationFailed::Unavailable("an election".into());
        assert!(matches!(reply("0.6.0", passing()), JoinReply::Unavailable(why) if why == "an election"));
        assert!(matches!(reply("0.5.0", passing()), JoinReply::Refused(why) if why == "an election"));
        assert!(matches!(reply("0.6.0", OperationFailed::Refused("no".into())), JoinReply::Refused(_)));
    }
}
