//! Answers the requests of worker-only nodes, within their [rights](crate::run::worker_rights).

use super::{decode, decode_packed, encode};
use crate::base::node::Relayed;
use crate::jobs::output::JobOutput;
use crate::run::actors::OrdersCall;
use crate::run::services::Services;
use crate::run::worker_rights::{REJECTED, WorkerRights};
use bytes::Bytes;
use relais_protocol::ids::NodeId;
use relais_protocol::message::{CALL_BYTES_MAX, CONTROL_BYTES_MAX, Call, ControlAnswer, Reply, Report, ReportAnswer};
use relais_transport::Purpose;
use std::sync::Arc;

impl Services {
    pub(super) async fn on_worker_request(
        self: Arc<Self>,
        worker: NodeId,
        purpose: Purpose,
        request: Bytes,
    ) -> Result<Bytes, String> {
        let rights = WorkerRights { node: &self.node, versions: &self.inputs.versions, worker };
        match purpose {
            Purpose::Api | Purpose::Records => {
                let call =
                    if purpose == Purpose::Api { decode(&request, CALL_BYTES_MAX)? } else { decode_packed(&request)? };
                // Only the dispatcher's ledger is sure to know the worker's attempts.
                let view = self.node.election.view();
                if matches!(call, Call::Propose(_)) && !view.is_dispatcher {
                    return encode(&Reply::NotDispatcher(view.dispatcher));
                }
                match rights.restrict_call(call) {
                    Some(call) => encode(&self.clone().on_call(worker, call).await),
                    None => encode(&Reply::Refused(REJECTED.to_owned())),
                }
            }
            Purpose::Election | Purpose::Control => match rights.restrict_control(decode(&request, CONTROL_BYTES_MAX)?)
            {
                Some(control) => encode(&self.clone().on_control(worker, control).await),
                None => encode(&ControlAnswer::Refused(REJECTED.to_owned())),
            },
            Purpose::Orders => match decode_packed(&request)? {
                OrdersCall::Report(report) if report.node == worker => {
                    encode(&self.on_worker_report(&rights, *report).await)
                }
                OrdersCall::Report(_) | OrdersCall::Orders(_) => Err(REJECTED.to_owned()),
            },
            Purpose::Output => {
                self.check_output_request(&rights, &request).await?;
                self.output.answer(&request).await
            }
            // The receiver takes a relayed request for this node's own, so it is checked here. Workers only relay their output.
            Purpose::Relay => match Relayed::read(request)? {
                relayed if relayed.purpose == Purpose::Output => {
                    self.check_output_request(&rights, &relayed.request).await?;
                    self.node.relay(relayed).await
                }
                _ => Err(REJECTED.to_owned()),
            },
            Purpose::Journal | Purpose::Snapshot | Purpose::Gossip => Err(REJECTED.to_owned()),
        }
    }

    async fn on_worker_report(&self, rights: &WorkerRights<'_>, mut report: Report) -> ReportAnswer {
        let view = self.node.election.view();
        if !report.finished.is_empty() && !view.is_dispatcher {
            return ReportAnswer::NotDispatcher(view.dispatcher);
        }

        let ignored = rights.remove_foreign_results(&mut report);
        let mut answer = self.node.dispatcher.report(report).await;
        // Otherwise the worker would report them forever.
        if let ReportAnswer::Taken { settled, .. } | ReportAnswer::Renewed { settled, .. } = &mut answer {
            settled.extend(ignored);
        }
        answer
    }

    /// A worker may store copies of its own output, but never read any.
    async fn check_output_request(&self, rights: &WorkerRights<'_>, request: &[u8]) -> Result<(), String> {
        let jobs = JobOutput::jobs_written_by(request).filter(|_| self.replica.has_ledger()).ok_or(REJECTED)?;
        let is_allowed = || jobs.iter().all(|job| rights.may_store_output_of(*job));
        if is_allowed() {
            return Ok(());
        }

        // This replica may not know the latest attempts yet.
        self.client.clone().wait_until_fresh().await.map_err(|error| error.to_string())?;
        if is_allowed() { Ok(()) } else { Err(REJECTED.to_owned()) }
    }
}
