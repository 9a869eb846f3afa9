//! Talks to a mail server, command by command: a refused address, a refused text and a broken server need different remedies.

use super::undelivered::{Remedy, Undelivered, because};
use lettre::Address;
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS, Mechanism};
use lettre::transport::smtp::client::{AsyncSmtpConnection, Certificate, TlsParameters};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt};
use lettre::transport::smtp::extension::{ClientId, MailBodyParameter, MailParameter};
use relais_formats::channel::{Email, MailLogin, Tls};
use relais_worker::entra::TokenRequest;
use relais_worker::http_client::{HttpClient, error_text};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use std::time::Duration;

/// The result is known before the goodbye, so a server gets little time for that.
const QUIT_LIMIT: Duration = Duration::from_secs(1);
const LOGIN_LIMIT: Duration = Duration::from_secs(10);
const MAIL_SCOPE: &str = "https://outlook.office365.com/.default";
const QUOTA_SIGNS: [&str; 6] = ["quota", "rate limit", "sending limit", "5.4.5", "5.7.232", "5.7.233"];

/// The ways to check the certificate of the server.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CheckedBy {
    Handshake,
    /// The handshake only proves that the server has the key of its certificate.
    Caller,
}

fn failure(settings: &Email, error: &Error) -> Undelivered {
    let reason = format!("{}:{}: {error}", settings.host, settings.port);
    if error.is_client() && reason.contains("STARTTLS") {
        return because(format!("{reason}; use the server's TLS port, or set `tls=off` to send email unencrypted"));
    }
    because(reason)
}

/// Gmail and Microsoft 365 report a quota with a permanent code, although the same mail is accepted later.
fn is_temporary(error: &Error) -> bool {
    let text = error.to_string().to_lowercase();
    error.is_transient() || QUOTA_SIGNS.iter().any(|sign| text.contains(sign))
}

async fn credentials(
    login: &MailLogin,
    secret: &str,
    http: &HttpClient,
) -> Result<(&'static [Mechanism], Credentials), Undelivered> {
    let Some((url, client_id)) = &login.principal else {
        return Ok((DEFAULT_MECHANISMS, Credentials::new(login.user.clone(), secret.to_owned())));
    };
    let client = http.get().await.map_err(|error| because(error_text(error)))?;
    let request = TokenRequest { url, client_id, client_secret: secret, scope: MAIL_SCOPE };
    let (token, _) = request
        .send(&client, LOGIN_LIMIT)
        .await
        .map_err(|failed| because(format!("service principal login failed: {}", failed.reason)))?;
    Ok((&[Mechanism::Xoauth2], Credentials::new(login.user.clone(), token)))
}

/// `secret` is the value of the secret that the login names, if there is one.
pub(crate) async fn send(
    settings: &Email,
    secret: &str,
    http: &HttpClient,
    to: &[Address],
    mail: &[u8],
) -> Result<(), Undelivered> {
    let login = match &settings.login {
        Some(login) => Some(credentials(login, secret, http).await?),
        None => None,
    };
    let mut server = connect_trusted(settings).await?;
    if let Some((mechanisms, credentials)) = login {
        server.auth(mechanisms, &credentials).await.map_err(|error| failure(settings, &error))?;
    }

    let result = transfer(&mut server, settings, to, mail).await;
    let _ = tokio::time::timeout(QUIT_LIMIT, server.abort()).await;
    result
}

/// OpenSSL marks a self-signed certificate as an authority, and rustls takes no authority for a server. So a server that fails
/// the usual check is still trusted if it has the very certificate in `ca`.
async fn connect_trusted(settings: &Email) -> Result<AsyncSmtpConnection, Undelivered> {
    let error = match connect(settings, CheckedBy::Handshake).await {
        Ok(server) => return Ok(server),
        Err(error) => error,
    };

    if let Some(ca) = &settings.ca
        && let Ok(server) = connect(settings, CheckedBy::Caller).await
        && let Ok(shown) = server.peer_certificate().map(CertificateDer::from)
        && CertificateDer::pem_slice_iter(ca.as_bytes()).flatten().any(|trusted| trusted == shown)
    {
        let host = &settings.host;
        if !is_valid_for(&shown, host) {
            return Err(because(format!(
                "the certificate in `ca` has expired or is not valid for {host}; create a new certificate"
            )));
        }
        return Ok(server);
    }
    Err(failure(settings, &error))
}

fn is_valid_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let Ok((_, fields)) = x509_parser::parse_x509_certificate(certificate) else { return false };
    let Ok(parsed) = ParsedCertificate::try_from(certificate) else { return false };
    let Ok(name) = ServerName::try_from(host) else { return false };

    let is_common_name = fields
        .subject()
        .iter_common_name()
        .any(|common| common.as_str().is_ok_and(|text| text.eq_ignore_ascii_case(host)));
    fields.validity().is_valid() && (is_common_name || rustls::client::verify_server_name(&parsed, &name).is_ok())
}

fn trust(settings: &Email, checked_by: CheckedBy) -> Result<TlsParameters, Error> {
    let mut trust = TlsParameters::builder(settings.host.clone());
    if checked_by == CheckedBy::Caller {
        trust = trust.dangerous_accept_invalid_certs(true).dangerous_accept_invalid_hostnames(true);
    } else if let Some(ca) = &settings.ca {
        trust = trust.add_root_certificate(Certificate::from_pem(ca.as_bytes())?);
    }
    trust.build_rustls()
}

async fn connect(settings: &Email, checked_by: CheckedBy) -> Result<AsyncSmtpConnection, Error> {
    let own_name = ClientId::default();
    let address = (settings.host.clone(), settings.port);
    let from_start = if settings.tls == Tls::Implicit { Some(trust(settings, checked_by)?) } else { None };

    let mut server = AsyncSmtpConnection::connect_tokio1(address, None, &own_name, from_start, None).await?;
    if settings.tls == Tls::Starttls {
        server.starttls(trust(settings, checked_by)?, &own_name).await?;
    }
    Ok(server)
}

async fn transfer(
    server: &mut AsyncSmtpConnection,
    settings: &Email,
    to: &[Address],
    mail: &[u8],
) -> Result<(), Undelivered> {
    let failed = |error: Error| failure(settings, &error);
    let from = &settings.from.email;
    let mut extensions = Vec::new();
    if to.iter().chain([from]).any(|address| !address.user().is_ascii() || !address.domain().is_ascii()) {
        extensions.push(MailParameter::SmtpUtfEight);
    }
    if !mail.is_ascii() {
        extensions.push(MailParameter::Body(MailBodyParameter::EightBitMime));
    }
    server.command(Mail::new(Some(from.clone()), extensions)).await.map_err(failed)?;

    let mut refusals = Vec::new();
    let mut deferred = Vec::new();
    let mut missed = Vec::new();
    for address in to {
        let Err(error) = server.command(Rcpt::new(address.clone(), Vec::new())).await else { continue };
        if is_temporary(&error) {
            deferred.push(address.clone());
        } else if !error.is_permanent() {
            return Err(failed(error));
        }
        missed.push(address.clone());
        refusals.push(format!("{address}: {error}"));
    }
    if refusals.len() == to.len() {
        return Err(because(format!("the server rejected {}", refusals.join("; "))));
    }

    server.command(Data).await.map_err(failed)?;
    match server.message(mail).await {
        Err(error) if error.is_permanent() && !is_temporary(&error) => {
            Err(Undelivered { remedy: Remedy::Shorten, ..failed(error) })
        }
        Err(error) => Err(failed(error)),
        Ok(_) if refusals.is_empty() => Ok(()),
        Ok(_) => {
            let reason =
                format!("the server accepted the email for the other recipients, but not for {}", refusals.join("; "));
            Err(Undelivered { remedy: Remedy::RetryOnly { deferred, missed }, ..because(reason) })
        }
    }
}
