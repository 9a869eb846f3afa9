//! Which route a request selects, and the rules of each route.

use super::*;
use std::collections::BTreeSet;

fn found(method: &str, path: &str) -> Result<(&'static str, String), RouteError> {
    find(method, path).map(|(route, object)| (route.id, object))
}

#[test]
fn each_route_is_found_by_its_own_path() {
    let mut ids = BTreeSet::new();
    for operation in operations() {
        let route = &operation.route;
        let (id, object) = found(route.method, &operation.sample_path()).unwrap();
        assert_eq!((id, !object.is_empty()), (route.id, route.path.contains('{') || route.path == "/"));
        assert!(ids.insert(id), "two routes have the id {id}");
    }
}

#[test]
fn paths_are_decoded_and_split_into_object_and_verb() {
    for (method, path, id, object) in [
        ("HEAD", "/livez", "live", ""),
        ("GET", "/nodes/n1", "page", "/nodes/n1"),
        ("POST", "/v1/jobs%3Abatch", "submitBatch", ""),
        ("GET", "/v1/jobs/0196/logs", "showLogs", "0196"),
        ("POST", "/v1/nodes/a%20b:undrain", "undrainNode", "a b"),
        ("POST", "/v1/queues/a.b:resume", "resumeQueue", "a.b"),
        ("POST", "/v1/leases/a.7:fail", "failLease", "a.7"),
        ("PUT", "/v1/secrets/a:b%2Fc", "setSecret", "a:b/c"),
    ] {
        assert_eq!(found(method, path), Ok((id, object.to_owned())), "{method} {path}");
    }
}

#[test]
fn unknown_paths_and_wrong_methods_are_different_errors() {
    let unknown = " /v1 /v1/jobs/ /v1/jobs/a:b /v1/jobs/a:cancel/logs /x /v1/nodes/%00 /v1/leases/a:b /% /v1%2Fjobs";
    for path in unknown.split(' ') {
        assert_eq!(found("GET", path), Err(RouteError::NotFound), "{path}");
    }
    assert_eq!(found("PUT", "/v1/jobs"), Err(RouteError::MethodNotAllowed("GET, HEAD, POST".into())));
    assert_eq!(found("GET", "/v1/jobs/a:cancel"), Err(RouteError::MethodNotAllowed("POST".into())));
}

#[test]
fn each_route_has_its_own_metric_label() {
    let mut labels = BTreeSet::new();
    for route in routes() {
        assert!(labels.insert(route.label.as_str()), "two routes are counted as {}", route.label);
    }
}
