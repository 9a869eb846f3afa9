//! A connection: where a store is, how to log in, and which nodes see it.

pub(crate) mod database;
pub(crate) mod fields;
pub(crate) mod outbox;

use crate::bandwidth::Timetable;
use crate::path;
use crate::written::{Input, Invalid, Parsed, Record};
use fields::{Addressing, ConnectionFields};
use outbox::Outbox;
use relais_protocol::json_text::Json;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// A store that copies read or write.
#[derive(Clone, Debug)]
pub struct Connection {
    /// The type, with its fields.
    pub service: Service,
    /// The limit that all copies share.
    pub bandwidth: Timetable,
    /// How long a server may be silent before a request is repeated.
    pub timeout: Duration,
    /// Whether jobs may send any SQL. Without it, only those of an administrator may.
    pub sql: Option<bool>,
    /// The table from which jobs are submitted.
    pub outbox: Option<Outbox>,
    nodes: BTreeMap<String, String>,
}

/// The type of a connection.
#[derive(Clone, Debug)]
pub enum Service {
    /// A local folder or a mounted share, by its absolute path.
    File(String),
    /// A bucket of S3 or of a compatible store.
    S3(S3),
    /// A container of Azure Blob Storage.
    Azure(Azure),
    /// A web server, as a source.
    Http(Http),
    /// A folder on an SFTP server.
    Sftp(Sftp),
    /// A database.
    Database(database::Database),
}

/// The name of a secret.
#[derive(Clone, Debug)]
pub struct Secret(pub String);

/// The id of an access key, which need not be secret.
#[derive(Clone, Debug)]
pub enum KeyId {
    /// The id itself.
    Plain(String),
    /// The secret that holds it.
    Secret(Secret),
}

/// The fields of the type `s3`.
#[derive(Clone, Debug)]
pub struct S3 {
    /// The URL of the bucket.
    pub url: String,
    /// The region that signatures name.
    pub region: String,
    /// The root in the bucket.
    pub path: String,
    /// The access key. Without it, requests are not signed.
    pub key: Option<(KeyId, Secret)>,
    /// The token of a temporary key.
    pub session_token: Option<Secret>,
    /// The most parts that the store accepts in one upload.
    pub max_parts: u32,
    /// The headers that each new object gets: its encryption and its storage class.
    pub object_headers: Vec<(&'static str, String)>,
}

/// The fields of the type `azure`.
#[derive(Clone, Debug)]
pub struct Azure {
    /// The URL of the container.
    pub url: String,
    /// The storage account.
    pub account: String,
    /// The root in the container.
    pub path: String,
    /// The key of the account.
    pub access_key: Option<Secret>,
    /// A shared access signature.
    pub sas_token: Option<Secret>,
    /// An application that logs in at Microsoft Entra ID.
    pub principal: Option<ServicePrincipal>,
}

/// The fields of the type `azure` for a service principal.
#[derive(Clone, Debug)]
pub struct ServicePrincipal {
    /// The URL that hands out its access tokens.
    pub token_url: String,
    /// The id of the application.
    pub client_id: String,
    /// Its secret.
    pub client_secret: Secret,
}

/// The fields of the type `http`.
#[derive(Clone, Debug)]
pub struct Http {
    /// The URL that paths are appended to.
    pub endpoint: String,
    /// The user and password for basic authentication.
    pub login: Option<(String, Secret)>,
    /// A bearer token.
    pub token: Option<Secret>,
}

/// The fields of the type `sftp`.
#[derive(Clone, Debug)]
pub struct Sftp {
    /// The server's name or address.
    pub host: String,
    /// The server's port.
    pub port: u32,
    /// The user who logs in.
    pub user: String,
    /// The root: absolute, or below the user's home.
    pub path: String,
    /// The server's public key: its type, a space, and the key in base64.
    pub host_key: String,
    /// The user's private key, without a passphrase.
    pub private_key: Option<Secret>,
    /// The user's password.
    pub password: Option<Secret>,
    /// Whether a file is written under its own name, because the user may not rename.
    pub in_place: bool,
}

impl Connection {
    /// The default of `timeout`.
    pub const TIMEOUT: Duration = Duration::from_secs(60);

    /// Parses a connection.
    ///
    /// # Errors
    /// If a field is unknown, missing or wrong.
    pub fn parse(value: &Value) -> Result<Self, Invalid> {
        Self::read(&ConnectionFields::of(Json::of(value)))
    }

    /// Parses the text of a stored connection.
    ///
    /// # Errors
    /// If it is unreadable, for example because a newer release wrote it.
    pub fn stored(text: &str) -> Result<Self, Invalid> {
        let json =
            Json::parse(text).map_err(|_| Invalid::new("", "the stored connection is unreadable; set it again"))?;
        Self::read(&ConnectionFields::of(json))
    }

    fn read(fields: &ConnectionFields) -> Parsed<Self> {
        fields.require_map()?;
        let types: [(&str, fn(&ConnectionFields) -> Parsed<Service>); 10] = [
            ("file", file),
            ("s3", s3),
            ("azure", azure),
            ("gcs", gcs),
            ("http", http),
            ("sftp", sftp),
            ("postgres", database::postgres),
            ("mysql", database::mysql),
            ("mssql", database::mssql),
            ("sqlite", database::sqlite),
        ];
        let read_service = fields.r#type.required(|word| word.choice(&types))?;
        database::reject_foreign_options(fields)?;
        fields.check_names_for(&fields.r#type.get()?)?;
        let service = read_service(fields)?;
        // A database has no bandwidth limit, and its `time_zone` may be `server`.
        let bandwidth =
            if matches!(service, Service::Database(_)) { Timetable::default() } else { Timetable::read(&fields.rate)? };
        Ok(Self {
            service,
            bandwidth,
            timeout: fields.timeout.optional()?.unwrap_or(Self::TIMEOUT),
            sql: fields.sql.optional()?,
            outbox: Outbox::read(fields)?,
            nodes: fields.nodes.get()?,
        })
    }

    /// Returns the names of the secrets that the connection needs, each once.
    #[must_use]
    pub fn secrets(&self) -> Vec<&str> {
        let secrets: Vec<&Secret> = match &self.service {
            Service::File(_) => Vec::new(),
            Service::S3(s3) => match &s3.key {
                Some((KeyId::Secret(id), key)) => s3.session_token.iter().chain([id, key]).collect(),
                Some((KeyId::Plain(_), key)) => s3.session_token.iter().chain([key]).collect(),
                None => Vec::new(),
            },
            Service::Azure(azure) => {
                let client_secret = azure.principal.iter().map(|principal| &principal.client_secret);
                azure.access_key.iter().chain(&azure.sas_token).chain(client_secret).collect()
            }
            Service::Http(http) => http.login.iter().map(|(_, password)| password).chain(&http.token).collect(),
            Service::Sftp(sftp) => sftp.private_key.iter().chain(&sftp.password).collect(),
            Service::Database(database) => database.password().into_iter().collect(),
        };
        let mut names: Vec<&str> = secrets.iter().map(|secret| secret.0.as_str()).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Returns the labels that a node needs to see the store.
    #[must_use]
    pub fn nodes(&self) -> &BTreeMap<String, String> {
        &self.nodes
    }
}

fn not_both(one: &Input, other: &Input) -> Parsed<()> {
    if one.is_given() {
        other.forbid(&format!("`{}` and `{}` can't be used together; remove one", one.name(), other.name()))?;
    }
    Ok(())
}

fn file(fields: &ConnectionFields) -> Parsed<Service> {
    fields.path.required(|root| root.parsed(path::absolute)).map(Service::File)
}

fn s3(fields: &ConnectionFields) -> Parsed<Service> {
    bucket(fields, "us-east-1", None)
}

/// Google Cloud Storage speaks the protocol of S3 to those who have an HMAC key.
fn gcs(fields: &ConnectionFields) -> Parsed<Service> {
    bucket(fields, "auto", Some("https://storage.googleapis.com"))
}

fn bucket(fields: &ConnectionFields, default_region: &str, default_endpoint: Option<&str>) -> Parsed<Service> {
    let bucket = fields.bucket.get()?;
    let region = fields.region.optional()?.unwrap_or_else(|| default_region.to_owned());
    let endpoint = fields.endpoint.optional()?.or(default_endpoint.map(str::to_owned));
    let usual = if endpoint.is_none() && !bucket.contains('.') { Addressing::Virtual } else { Addressing::Path };
    let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));

    let has_key =
        fields.access_key_id.is_given() || fields.secret_access_key.is_given() || fields.session_token.is_given();
    let key = || Ok((fields.access_key_id.get()?, fields.secret_access_key.get()?));
    Ok(Service::S3(S3 {
        url: match fields.addressing.optional()?.unwrap_or(usual) {
            Addressing::Virtual => endpoint.replacen("://", &format!("://{bucket}."), 1),
            Addressing::Path => format!("{endpoint}/{bucket}"),
        },
        region,
        path: fields.path.get()?,
        key: has_key.then(key).transpose()?,
        session_token: fields.session_token.optional()?,
        max_parts: fields.max_parts.get()?,
        object_headers: object_headers(fields)?,
    }))
}

fn object_headers(fields: &ConnectionFields) -> Parsed<Vec<(&'static str, String)>> {
    let encryption = fields.encryption.optional()?;
    if encryption.is_none_or(|name| name == "AES256") {
        fields.kms_key_id.forbid("this key is only used with KMS encryption; set `encryption` to aws:kms")?;
    }
    let headers = [
        ("x-amz-server-side-encryption", encryption.map(str::to_owned)),
        ("x-amz-server-side-encryption-aws-kms-key-id", fields.kms_key_id.optional()?),
        ("x-amz-storage-class", fields.storage_class.optional()?),
    ];
    Ok(headers.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
}

fn azure(fields: &ConnectionFields) -> Parsed<Service> {
    not_both(&fields.access_key, &fields.sas_token)?;
    not_both(&fields.access_key, &fields.client_secret)?;
    not_both(&fields.sas_token, &fields.client_secret)?;
    let account = fields.account.get()?;
    let endpoint = fields.endpoint.optional()?.unwrap_or_else(|| format!("https://{account}.blob.core.windows.net"));
    let of_principal: [&Input; 4] =
        [&fields.tenant_id, &fields.client_id, &fields.client_secret, &fields.login_endpoint];
    Ok(Service::Azure(Azure {
        url: format!("{endpoint}/{}", fields.container.get()?),
        account,
        path: fields.path.get()?,
        access_key: fields.access_key.optional()?,
        sas_token: fields.sas_token.optional()?,
        principal: of_principal.into_iter().any(Input::is_given).then(|| service_principal(fields)).transpose()?,
    }))
}

fn service_principal(fields: &ConnectionFields) -> Parsed<ServicePrincipal> {
    Ok(ServicePrincipal {
        token_url: crate::path::token_url(&fields.login_endpoint.get()?, &fields.tenant_id.get()?),
        client_id: fields.client_id.get()?,
        client_secret: fields.client_secret.get()?,
    })
}

fn http(fields: &ConnectionFields) -> Parsed<Service> {
    not_both(&fields.password, &fields.token)?;
    let login = || Ok((fields.user.get()?, fields.password.get()?));
    Ok(Service::Http(Http {
        endpoint: fields.endpoint.get()?,
        login: (fields.user.is_given() || fields.password.is_given()).then(login).transpose()?,
        token: fields.token.optional()?,
    }))
}

fn sftp(fields: &ConnectionFields) -> Parsed<Service> {
    let folder = |text: &str| if text.starts_with('/') { path::absolute(text) } else { path::relative(text) };
    let sftp = Sftp {
        host: fields.host.get()?,
        port: fields.port.optional()?.unwrap_or(22),
        user: fields.user.required(|user| user.word("._-@+\\"))?,
        path: fields.path.given(|root| root.parsed(folder))?.unwrap_or_default(),
        private_key: fields.private_key.optional()?,
        password: fields.password.optional()?,
        host_key: host_key(&fields.host_key)?,
        in_place: fields.in_place.get()?,
    };
    if sftp.private_key.is_none() && sftp.password.is_none() {
        return Err(fields.private_key.invalid("no credentials were given; add `private_key` or `password`"));
    }
    Ok(Service::Sftp(sftp))
}

/// Finds the key in a line of a `.pub` file or of `ssh-keyscan`.
fn host_key(field: &Input) -> Parsed<String> {
    let line = field.as_str().unwrap_or_default();
    let words: Vec<&str> = line.split_whitespace().collect();
    let is_type = |word: &str| word.starts_with("ssh-") || word.starts_with("ecdsa-");
    let key = words.windows(2).find(|pair| is_type(pair[0]) && pair[1].starts_with("AAAA"));
    key.map(|pair| pair.join(" ")).ok_or_else(|| {
        field.invalid(
            "`host_key` must be the server's public key, like \"ssh-ed25519 AAAA…\"; get it with `ssh-keyscan HOST`",
        )
    })
}
