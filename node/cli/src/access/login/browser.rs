//! Signs in with a browser. After the provider, the node sends the browser to a port of this machine, with a code.

use crate::shared::failure::{Failure, one_line};
use futures::future::pending;
use relais_client::{Client, Request, types};
use reqwest::Url;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::net::Ipv4Addr;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

/// How long the person has to sign in.
const TIME_LIMIT: Duration = Duration::from_secs(600);
const REQUEST_BYTES_MAX: u64 = 32 << 10;
const BACK_TO_TERMINAL: &str = "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
                                You can close this tab. Your terminal shows whether you are signed in.\n";
const NOT_FOUND: &str = "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

/// The parameters of an address.
type Query = BTreeMap<String, String>;

/// Returns the program that opens an address on the user's screen, if this machine has one.
pub(super) fn opener() -> Option<String> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let has_screen = variable("DISPLAY").or_else(|| variable("WAYLAND_DISPLAY")).is_some();
    variable("BROWSER").or_else(|| has_screen.then(|| "xdg-open".to_owned()))
}

/// Waits until the person has signed in.
pub(super) async fn sign_in(client: &Client) -> Result<types::Login, Failure> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let start = json!({"local_port": listener.local_addr()?.port()});
    let started: types::StartedLogin =
        client.send(&Request::post("/v1/login:start", start.to_string())).await?.json()?;
    let is_web_address = Url::parse(&started.url).is_ok_and(|url| ["http", "https"].contains(&url.scheme()));
    let state = query_of(&started.url).remove("state").filter(|_| is_web_address);
    let state =
        state.ok_or_else(|| Failure::Local("the node didn't send a valid sign-in URL; check its log".to_owned()))?;

    tell!("To sign in, open {}", one_line(&started.url));
    open(&started.url);
    let answer = tokio::time::timeout(TIME_LIMIT, wait_for_answer(listener, &state)).await;
    let answer = answer.map_err(|_| Failure::Local("sign-in timed out; run `relais login` again".to_owned()))??;
    if let Some(error) = answer.get("error_description").or(answer.get("error")) {
        return Err(Failure::Local(format!("the identity provider rejected the sign-in: {}", one_line(error))));
    }

    let finish = json!({
        "redirect_uri": started.redirect_uri,
        "verifier": started.verifier,
        "code": answer.get("code").map_or("", String::as_str),
        "state": state,
        "iss": answer.get("iss"),
    });
    Ok(client.send(&Request::post("/v1/login", finish.to_string())).await?.json()?)
}

fn open(url: &str) {
    let Some(program) = opener() else { return };
    let mut command = tokio::process::Command::new(&program);
    if let Err(error) = command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn() {
        tell!("relais: can't start `{}`: {error}; open the URL manually", one_line(&program));
    }
}

/// Returns the provider's answer to the login with this `state`. Any program of this machine can reach the port.
async fn wait_for_answer(listener: TcpListener, state: &str) -> io::Result<Query> {
    let (answers, mut received) = mpsc::unbounded_channel();
    if io::stdin().is_terminal() {
        tell!(
            "If your browser is on another machine, it will end up on a page that doesn't load. Paste that page's URL here."
        );
        let (answers, state) = (answers.clone(), state.to_owned());
        std::thread::spawn(move || read_pasted(&state, &answers));
    }

    // A browser opens connections that it never uses, so none may hold up the others.
    let accept = async {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, state.to_owned(), answers.clone()));
        }
        pending().await
    };
    tokio::select! {
        answer = received.recv() => answer.ok_or_else(|| io::ErrorKind::BrokenPipe.into()),
        never = accept => never,
    }
}

async fn serve(mut stream: TcpStream, state: String, answers: mpsc::UnboundedSender<Query>) -> io::Result<()> {
    let mut lines = BufReader::new((&mut stream).take(REQUEST_BYTES_MAX)).lines();
    let request_line = lines.next_line().await?.unwrap_or_default();
    // Headers that are left unread would reset the connection.
    while lines.next_line().await?.is_some_and(|header| !header.is_empty()) {}

    let path = request_line.split(' ').nth(1).unwrap_or_default();
    let answer = answer_in(&format!("http://localhost{path}"), &state);
    let written = stream.write_all(if answer.is_some() { BACK_TO_TERMINAL } else { NOT_FOUND }.as_bytes()).await;
    if let Some(answer) = answer {
        answers.send(answer).ok();
    }
    written
}

fn read_pasted(state: &str, answers: &mpsc::UnboundedSender<Query>) {
    for line in io::stdin().lines().map_while(Result::ok) {
        if let Some(answer) = answer_in(line.trim(), state) {
            answers.send(answer).ok();
            return;
        }
        tell!("That isn't the redirect URL for this login. It should start with http://127.0.0.1.");
    }
}

fn answer_in(address: &str, state: &str) -> Option<Query> {
    let query = query_of(address);
    let is_answer = query.contains_key("code") || query.contains_key("error");
    (is_answer && query.get("state")? == state).then_some(query)
}

fn query_of(address: &str) -> Query {
    Url::parse(address).map(|url| url.query_pairs().into_owned().collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_answer_to_this_login_counts() {
        let answer = answer_in("http://127.0.0.1:4000/?code=a%2Fb&state=own", "own").unwrap();
        assert_eq!(answer["code"], "a/b");
        for other in ["http://127.0.0.1/?code=a&state=foreign", "https://provider/?state=own", "favicon.ico"] {
            assert_eq!(answer_in(other, "own"), None, "{other}");
        }
    }
}
