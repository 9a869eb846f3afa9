//! An email channel logs in with a service principal, and waits out a quota.

use crate::jobs::alert_receivers::self_signed;
use crate::jobs::workflows::{get, one_node, relais, send};
use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

const FORM: &str = "grant_type=client_credentials&client_id=app&client_secret=right&scope=https%3A%2F%2Foutlook.office365.com%2F.default";

fn serve(handle: impl Fn(TcpStream) -> io::Result<()> + Send + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(handle(stream))));
    port
}

fn issue_token(stream: TcpStream) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let head = Vec::from_iter(reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
    let mut form = vec![0; FORM.len()];
    reader.read_exact(&mut form)?;

    let (status, body) = match head[0].starts_with("POST /contoso/oauth2/v2.0/token ") && form == FORM.as_bytes() {
        true => (200, json!({"access_token": "t0ken", "expires_in": 3599}).to_string()),
        false => (401, json!({"error_description": "AADSTS7000215: Invalid client secret"}).to_string()),
    };
    write!(reader.get_mut(), "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

/// Takes mail only after XOAUTH2, and answers the first three mails with Exchange Online's code for a quota.
fn take_mail(stream: impl Read + Write, mails: &Mutex<Vec<String>>) -> io::Result<()> {
    let login = BASE64_STANDARD.encode("user=relais@example.org\x01auth=Bearer t0ken\x01\x01");
    let (mut reader, mut answer, mut is_logged_in) = (BufReader::new(stream), "220 hello", false);
    loop {
        write!(reader.get_mut(), "{answer}\r\n")?;
        let Some(line) = reader.by_ref().lines().next().transpose()? else { return Ok(()) };
        is_logged_in |= line == format!("AUTH XOAUTH2 {login}");
        answer = match line.split(' ').next() {
            Some("EHLO") => "250-hello\r\n250 AUTH LOGIN XOAUTH2",
            _ if !is_logged_in => "535 5.7.3 Authentication unsuccessful",
            Some("AUTH") => "235 2.7.0 welcome",
            Some("DATA") => {
                write!(reader.get_mut(), "354 send it\r\n")?;
                let mut mails = mails.lock().unwrap();
                mails.push(reader.by_ref().lines().map_while(Result::ok).take_while(|line| line != ".").collect());
                if mails.len() <= 3 {
                    "554 5.2.0 STOREDRV.Submission.Exception:SubmissionQuotaExceededException"
                } else {
                    "250 fine"
                }
            }
            _ => "250 fine",
        };
    }
}

#[test]
fn a_service_principal_sends_the_whole_mail_once_the_quota_allows() {
    let (certificate, key) = self_signed(false);
    let tls = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let tls = Arc::new(tls.with_single_cert(chain, key).unwrap());
    let mails = Arc::new(Mutex::new(Vec::new()));
    let taken = mails.clone();
    let port =
        serve(move |stream| take_mail(StreamOwned::new(ServerConnection::new(tls.clone()).unwrap(), stream), &taken));

    let cluster = one_node();
    send(&cluster, "PUT", "secrets/entra", &json!({"value": "wrong"}));
    let channel = json!({"type": "email", "host": "localhost", "port": port, "tls": "implicit", "ca": certificate,
        "from": "relais@example.org", "to": "ops@example.org", "tenant_id": "contoso", "client_id": "app",
        "client_secret": {"secret": "entra"}, "login_endpoint": format!("http://127.0.0.1:{}", serve(issue_token))});
    send(&cluster, "PUT", "channels/ops", &channel);
    assert!(relais(&cluster, 1, &["channels", "test", "ops"]).contains("Invalid client secret"));

    send(&cluster, "PUT", "secrets/entra", &json!({"value": "right"}));
    relais(&cluster, 1, &["submit", "--wait", "--alert", "ops", "--", "sh", "-c", "echo no-$((6 * 7)) >&2; false"]);
    cluster.until("the fourth try", |_| mails.lock().unwrap().get(3).filter(|mail| mail.contains("no-42")).map(drop));
    cluster.until("no waiting message", |cluster| (get(cluster, "alerts")["undelivered"] == json!([])).then_some(()));
    assert!(relais(&cluster, 0, &["alerts"]).contains("no-42"));
}
