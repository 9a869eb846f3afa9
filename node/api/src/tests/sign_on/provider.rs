//! A provider that checks nothing and says whatever a test wants. So each refusal is the node's own.

use actix_web::dev::ServerHandle;
use actix_web::{App, HttpRequest, HttpResponse, HttpServer, web};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::TcpListener;

pub(super) const DISCOVERY: &str = "/.well-known/openid-configuration";

#[derive(Default)]
pub(super) struct State {
    /// By path. The provider is down for all other paths.
    pub(super) answers: BTreeMap<&'static str, Value>,
    pub(super) requests: usize,
}

pub(super) struct MockProvider {
    pub(super) issuer: String,
    pub(super) state: web::Data<Mutex<State>>,
    handle: ServerHandle,
}

impl Drop for MockProvider {
    fn drop(&mut self) {
        drop(self.handle.stop(false));
    }
}

async fn respond(request: HttpRequest, state: web::Data<Mutex<State>>, _body: web::Bytes) -> HttpResponse {
    let mut state = state.lock();
    state.requests += 1;
    match state.answers.get(request.path()) {
        Some(answer) if answer.get("error").is_some() => HttpResponse::BadRequest().body(answer.to_string()),
        Some(answer) => HttpResponse::Ok().body(answer.to_string()),
        None => HttpResponse::ServiceUnavailable().finish(),
    }
}

impl MockProvider {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let state = web::Data::new(Mutex::new(State::default()));
        let shared = state.clone();
        let server = HttpServer::new(move || App::new().app_data(shared.clone()).default_service(web::to(respond)));
        let server = server.workers(1).disable_signals().listen(listener).unwrap().run();
        let provider = Self { issuer, state, handle: server.handle() };
        actix_rt::spawn(server);

        provider.answer(DISCOVERY, provider.metadata());
        provider.answer("/user", json!({"sub": "1"}));
        provider.publish_key(1);
        provider
    }

    pub(super) fn metadata(&self) -> Value {
        let issuer = &self.issuer;
        json!({
            "issuer": issuer,
            "authorization_endpoint": format!("{issuer}/authorize"),
            "token_endpoint": format!("{issuer}/token"),
            "jwks_uri": format!("{issuer}/keys"),
            "userinfo_endpoint": format!("{issuer}/user"),
            "device_authorization_endpoint": format!("{issuer}/device"),
        })
    }

    pub(super) fn answer(&self, path: &'static str, answer: Value) {
        self.state.lock().answers.insert(path, answer);
    }

    pub(super) fn publish_key(&self, number: u8) {
        let public = URL_SAFE_NO_PAD.encode(key(number).public_key());
        self.answer("/keys", json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "use": "sig", "x": public}]}));
    }

    /// Answers each code with this ID token.
    pub(super) fn issue(&self, id_token: &str) {
        self.answer("/token", json!({"id_token": id_token, "access_token": "access", "token_type": "Bearer"}));
    }
}

fn key(number: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[number; 32]).unwrap()
}

/// Returns a token with the signature that `sign` makes.
pub(super) fn jwt(algorithm: &str, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let header = json!({"alg": algorithm});
    let text = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(sign(text.as_bytes())))
}

pub(super) fn signed(claims: &Value, key_number: u8) -> String {
    jwt("EdDSA", claims, |text| key(key_number).sign(text).as_ref().to_vec())
}
