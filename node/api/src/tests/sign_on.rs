//! A cluster with sign-on, and the steps of a login, for the tests in the modules below.

mod logins;
mod people;
mod provider;
mod refusals;

use super::harness::{TestResponse, TestServer};
use crate::backend::Backend;
use provider::{MockProvider, signed};
use reqwest::Url;
use serde_json::{Value, json};

const PAGE: &str = "https://relais.example/";
const CLIENT_SECRET: &str = "the client secret";

struct World {
    server: TestServer,
    provider: MockProvider,
    admin: String,
}

/// A login whose browser is back from the provider.
struct Flow {
    /// The body that finishes it.
    body: Value,
    /// The claims of a valid ID token.
    claims: Value,
}

/// Replaces fields of an object. Null removes one.
fn with(object: &Value, changes: &Value) -> Value {
    let mut fields = object.as_object().unwrap().clone();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    fields.into()
}

fn token_of(response: &TestResponse) -> String {
    assert_eq!(response.status, 201, "{}", response.text);
    response.json()["token"].as_str().unwrap().to_owned()
}

#[track_caller]
fn assert_refused(response: &TestResponse, status: u16, words: &str) {
    let problem = response.problem(status).to_string();
    assert!(problem.contains(words), "no `{words}` in {problem}");
}

impl World {
    async fn start() -> Self {
        Self::with_admin("root").await
    }

    async fn with_admin(name: &str) -> Self {
        let server = TestServer::current(0);
        server.send_json("PUT", "/v1/secrets/client", &json!({"value": CLIENT_SECRET})).await;
        let admin = super::auth::token(&server, &json!({"role": "admin", "name": name}).to_string()).await;

        let world = Self { server, provider: MockProvider::start(), admin };
        world.change(json!({})).await;
        world
    }

    async fn try_change(&self, changes: Value) -> TestResponse {
        let settings = json!({
            "issuer": self.provider.issuer,
            "client_id": "relais",
            "client_secret": {"secret": "client"},
            "redirect_uris": [PAGE],
            "rules": [
                {"group": "data", "grants": [{"role": "submit", "queues": ["etl"]}]},
                {"group": "staff", "grants": [{"role": "read"}]},
            ],
        });
        self.send(&self.admin, "PUT", "/v1/sign-on", with(&settings, &changes)).await
    }

    async fn change(&self, changes: Value) {
        let response = self.try_change(changes).await;
        assert_eq!(response.status, 200, "{}", response.text);
    }

    async fn send(&self, token: &str, method: &str, path: &str, body: Value) -> TestResponse {
        self.server.send(self.server.request(method, path).bearer_auth(token).body(body.to_string())).await
    }

    async fn get(&self, token: &str, path: &str) -> TestResponse {
        self.server.send(self.server.request("GET", path).bearer_auth(token)).await
    }

    async fn delete(&self, token: &str, path: &str) -> u16 {
        self.server.send(self.server.request("DELETE", path).bearer_auth(token)).await.status
    }

    fn now_s(&self) -> u64 {
        self.server.node.now().0 / 1_000
    }

    async fn begin(&self) -> Flow {
        let started = self.server.send_json("POST", "/v1/login:start", &json!({"redirect_uri": PAGE})).await;
        assert_eq!(started.status, 200, "{}", started.text);
        let started = started.json();
        let url = Url::parse(started["url"].as_str().unwrap()).unwrap();
        let parameter = |name: &str| url.query_pairs().find(|(key, _)| key == name).unwrap().1.into_owned();

        let body =
            json!({"redirect_uri": PAGE, "verifier": started["verifier"], "code": "c", "state": parameter("state")});
        let claims = json!({
            "iss": self.provider.issuer, "aud": "relais", "sub": "1", "nonce": parameter("nonce"),
            "iat": self.now_s(), "exp": self.now_s() + 300,
            "email": "Ada@example.com", "email_verified": true, "groups": ["data", "staff"],
        });
        Flow { body, claims }
    }

    async fn finish(&self, body: &Value) -> TestResponse {
        self.server.send_json("POST", "/v1/login", body).await
    }

    /// Signs in with an ID token that has these changes.
    async fn sign_in(&self, changes: Value) -> TestResponse {
        let flow = self.begin().await;
        self.provider.issue(&signed(&with(&flow.claims, &changes), 1));
        self.finish(&flow.body).await
    }

    async fn login(&self) -> String {
        token_of(&self.sign_in(json!({})).await)
    }
}
