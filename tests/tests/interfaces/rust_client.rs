//! The crate `relais-client`, as another program uses it.

use relais_client::trust::Trust;
use relais_client::{Client, Error};
use relais_tests::cluster::{Cluster, Options};
use serde_json::json;
use std::time::Duration;

#[test]
fn a_program_submits_and_waits_through_a_failover() {
    let mut cluster = Cluster::start(3, Options::labelled(3, 1));
    let (dispatcher, _) = cluster.dispatcher();
    let other = cluster.others(dispatcher)[0];
    let nodes = [dispatcher, other].map(|node| cluster.nodes[node].http.to_string().parse().unwrap());
    let client = Client::new(nodes.to_vec(), None, &Trust::Machine, Duration::from_secs(60)).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let gate = cluster.gate("job");
    let spec = json!({"kind": "exec", "payload": gate.payload("exit 3"), "requires": cluster.requires_node(other)});
    let id = runtime.block_on(client.submit(&spec, "once")).unwrap();
    let ended = runtime.spawn(async move {
        let job = client.wait(&id).await.unwrap();
        assert_eq!(client.submit(&spec, "once").await.unwrap(), id);
        (job, client.submit(&json!({"kind": "exec", "payload": {}}), "wrong").await)
    });
    cluster.nodes[dispatcher].kill();
    gate.open();
    let (job, refused) = runtime.block_on(ended).unwrap();
    assert_eq!((job.state.as_str(), job.exit_code), ("failed", Some(3)));
    assert!(
        matches!(&refused, Err(Error::Refused(problem)) if problem.errors[0].pointer.ends_with("/command")),
        "{refused:?}"
    );
}
