//! Offers the node's images to the cluster, except while its container engine does not work. The node never waits for that
//! engine, and runs its other jobs in any case.

use crate::base::node::Node;
use crate::base::vital;
use relais_host::config::StartConfig;
use relais_protocol::fields::field;
use relais_worker::executor::{ContainerSettings, Containers};
use std::sync::Arc;

/// Returns `None` if the node allows no images.
pub(super) fn start(node: &Arc<Node>, config: &StartConfig) -> Option<Arc<Containers>> {
    if config.images.is_empty() {
        return None;
    }

    let cluster = node.identity.read().cluster.to_string();
    let containers = Arc::new(Containers::new(ContainerSettings {
        program: config.container_runtime.clone(),
        options: config.container_options.clone(),
        mounts: config.container_mounts.clone(),
        pull_timeout_ms: config.pull_timeout_ms,
        node: format!("{cluster:.8}-{}", node.id),
    }));
    vital::spawn(&node.runtime, "container engine", follow(node.clone(), containers.clone(), config.images.clone()));
    Some(containers)
}

async fn follow(node: Arc<Node>, containers: Arc<Containers>, images: Vec<String>) {
    // The loop learns of a failure, too.
    containers.check().await.ok();
    loop {
        let reason = containers.until_broken().await;
        tracing::warn!(
            reason,
            "the container engine isn't working; this node won't accept container jobs until it recovers"
        );
        node.facts.write().fields.remove::<field::Images>();
        node.report_facts();

        while containers.check().await.is_err() {
            tokio::time::sleep(Containers::CHECK_INTERVAL).await;
        }
        tracing::info!("the container engine is working again");
        node.facts.write().fields.set(field::Images(images.clone()));
        node.report_facts();
    }
}
