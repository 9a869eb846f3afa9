//! An API server for tests, and an HTTP client for it.

mod node;

use crate::{Api, CertificateFiles, HttpConfig};
use node::TestNode;
pub(crate) use node::opened;
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::Arc;

/// A running API server with its node and a client.
pub(crate) struct TestServer {
    pub(crate) node: Arc<TestNode>,
    pub(crate) api: Arc<Api>,
    pub(crate) url: String,
    client: reqwest::Client,
    handle: actix_web::dev::ServerHandle,
}

impl Drop for TestServer {
    fn drop(&mut self) {
        drop(self.handle.stop(false));
    }
}

/// A response.
#[derive(Debug)]
pub(crate) struct TestResponse {
    pub(crate) status: u16,
    pub(crate) headers: reqwest::header::HeaderMap,
    pub(crate) text: String,
}

impl TestResponse {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {}", self.text))
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// Asserts that the response is a problem document with this status, and returns it.
    pub(crate) fn problem(&self, status: u16) -> Value {
        assert_eq!(self.status, status, "{}", self.text);
        assert_eq!(self.header("content-type"), "application/problem+json");
        let problem = self.json();
        assert_eq!(problem["status"], status);
        for field in ["type", "title", "detail"] {
            assert!(problem[field].as_str().is_some_and(|text| !text.is_empty()), "{field}: {problem}");
        }
        problem
    }
}

/// The configuration of a server without a certificate.
pub(crate) fn config(addr: SocketAddr) -> HttpConfig {
    let certificate = CertificateFiles { certificate: "/nowhere".into(), key: "/nowhere".into() };
    HttpConfig {
        addr,
        certificate,
        insecure: false,
        names: vec!["n1.example".into()],
        origin: Some("https://n1.example:8443".into()),
    }
}

impl TestServer {
    /// Starts a server whose node has so many slots.
    pub(crate) fn with_slots(slots: u32) -> Self {
        let node = TestNode::new(slots);
        let api = Api::new(config("127.0.0.1:0".parse().unwrap()), node.clone());
        api.catch_up.skip();
        let (server, addr) = api.serve().unwrap();
        let handle = server.handle();
        actix_rt::spawn(server);
        let client = reqwest::Client::builder().tls_certs_only([]).build().unwrap();
        Self { node, api, url: format!("http://{addr}"), client, handle }
    }

    /// Starts a server whose cluster has all features of this version.
    pub(crate) fn current(slots: u32) -> Self {
        let server = Self::with_slots(slots);
        server.node.set_version(env!("CARGO_PKG_VERSION"));
        server
    }

    pub(crate) async fn send_json(&self, method: &str, path: &str, body: &Value) -> TestResponse {
        self.send(self.request(method, path).body(body.to_string())).await
    }

    /// Begins a request.
    pub(crate) fn request(&self, method: &str, path: &str) -> reqwest::RequestBuilder {
        self.client.request(method.parse().unwrap(), format!("{}{path}", self.url))
    }

    pub(crate) async fn send(&self, request: reqwest::RequestBuilder) -> TestResponse {
        let response = request.send().await.unwrap();
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        TestResponse { status, headers, text: response.text().await.unwrap() }
    }

    pub(crate) async fn get(&self, path: &str) -> TestResponse {
        self.send(self.request("GET", path)).await
    }

    pub(crate) async fn delete(&self, path: &str) -> TestResponse {
        self.send(self.request("DELETE", path)).await
    }

    pub(crate) async fn post(&self, path: &str, body: &str) -> TestResponse {
        self.send(self.request("POST", path).header("content-type", "application/json").body(body.to_owned())).await
    }

    /// Submits a job and returns its id.
    pub(crate) async fn job(&self, body: &str) -> String {
        let response = self.post("/v1/jobs", body).await;
        response.json()["id"].as_str().filter(|_| response.status == 201).expect("a job").to_owned()
    }
}
