//! The request for a node's certificate, with which a node joins or renews, and how long the certificate is valid.

use relais_host::failure::OperationFailed;
use relais_protocol::fields::{Fields, of};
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
    pub fields: Fields<of::JoinRequest>,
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

impl From<OperationFailed> for JoinReply {
    fn from(failed: OperationFailed) -> Self {
        match failed {
            OperationFailed::Unavailable(why) => Self::Unavailable(why),
            OperationFailed::Refused(why) => Self::Refused(why),
        }
    }
}
