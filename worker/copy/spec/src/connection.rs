//! A connection: where a store is, how to log in, and which nodes see it.

pub(crate) mod database;

use crate::bandwidth::Timetable;
use crate::json::{Field, Invalid, Parsed};
use crate::path;
use relais_protocol::time::parse_duration_ms;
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
        let root = Field::root(value);
        root.object()?;
        let types: [(&str, fn(&Field) -> Parsed<Service>); 10] = [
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
        let labels = |f: &Field| f.object()?.keys().map(|key| Ok((key.clone(), f.get(key).text()?))).collect();
        Ok(Self {
            service: root.required("type", |f| f.choice(&types))?(&root)?,
            bandwidth: Timetable::parse(&root)?,
            timeout: root.optional("timeout", |f| f.parsed(timeout))?.unwrap_or(Self::TIMEOUT),
            sql: root.optional("sql", Field::flag)?,
            nodes: root.optional("nodes", labels)?.unwrap_or_default(),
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

fn only(root: &Field, own: &[&str]) -> Parsed<()> {
    root.only(&[own, &["type", "nodes", "bandwidth", "time_zone"]].concat())
}

fn not_both(root: &Field, one: &str, other: &str) -> Parsed<()> {
    if root.has(one) && root.has(other) {
        return Err(root.get(other).invalid(format!("`{one}` and `{other}` can't be used together; remove one")));
    }
    Ok(())
}

fn timeout(text: &str) -> Result<Duration, String> {
    match parse_duration_ms(text)? {
        ms @ 1_000..=3_600_000 => Ok(Duration::from_millis(ms)),
        _ => Err("the timeout must be between 1s and 1h".to_owned()),
    }
}

fn secret(field: &Field) -> Parsed<Secret> {
    if !field.value.is_object() {
        return Err(field.invalid(
            "credentials can't be stored in a connection; store the value with `relais secrets set NAME`, and use \
             {\"secret\": \"NAME\"} here",
        ));
    }
    field.only(&["secret"])?;
    field.required("secret", name).map(Secret)
}

pub(crate) fn name(field: &Field) -> Parsed<String> {
    field.word("._-")
}

fn root_path(root: &Field) -> Parsed<String> {
    Ok(root.optional("path", |f| f.parsed(path::relative))?.unwrap_or_default())
}

fn file(root: &Field) -> Parsed<Service> {
    only(root, &["path"])?;
    root.required("path", |f| f.parsed(path::absolute)).map(Service::File)
}

fn s3(root: &Field) -> Parsed<Service> {
    let credentials = ["access_key_id", "secret_access_key", "session_token"];
    let others = ["endpoint", "bucket", "region", "path", "addressing", "max_parts", "timeout"];
    only(root, &[&others[..], &credentials, &["encryption", "kms_key_id", "storage_class"]].concat())?;
    let bucket = root.required("bucket", name)?;
    let region = root.optional("region", name)?.unwrap_or_else(|| "us-east-1".to_owned());
    let endpoint = root.optional("endpoint", |f| f.parsed(path::endpoint))?;
    let is_virtual = root.optional("addressing", |f| f.choice(&[("path", false), ("virtual", true)]))?;
    let is_virtual = is_virtual.unwrap_or(endpoint.is_none() && !bucket.contains('.'));
    let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
    let id = |f: &Field| match f.value.is_object() {
        true => secret(f).map(KeyId::Secret),
        false => f.word("._-+=:@$").map(KeyId::Plain),
    };
    let key = || Ok((root.required("access_key_id", id)?, root.required("secret_access_key", secret)?));
    Ok(Service::S3(S3 {
        url: if is_virtual {
            endpoint.replacen("://", &format!("://{bucket}."), 1)
        } else {
            format!("{endpoint}/{bucket}")
        },
        region,
        path: root_path(root)?,
        key: credentials.iter().any(|name| root.has(name)).then(key).transpose()?,
        session_token: root.optional("session_token", secret)?,
        max_parts: root.optional("max_parts", |f| f.number(1..=10_000))?.unwrap_or(10_000),
        object_headers: object_headers(root)?,
    }))
}

fn object_headers(root: &Field) -> Parsed<Vec<(&'static str, String)>> {
    let methods = ["AES256", "aws:kms", "aws:kms:dsse"].map(|name| (name, name));
    let encryption = root.optional("encryption", |f| f.choice(&methods))?;
    if root.has("kms_key_id") && encryption.is_none_or(|name| name == "AES256") {
        return Err(root
            .get("kms_key_id")
            .invalid("this key is only used with KMS encryption; set `encryption` to aws:kms"));
    }
    let headers = [
        ("x-amz-server-side-encryption", encryption.map(str::to_owned)),
        ("x-amz-server-side-encryption-aws-kms-key-id", root.optional("kms_key_id", |f| f.word("-_:/"))?),
        ("x-amz-storage-class", root.optional("storage_class", |f| f.word("_"))?),
    ];
    Ok(headers.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
}

/// Google Cloud Storage speaks the protocol of S3 to those who have an HMAC key.
fn gcs(root: &Field) -> Parsed<Service> {
    only(root, &["endpoint", "bucket", "path", "access_key_id", "secret_access_key", "timeout"])?;
    let mut fields = root.value.clone();
    fields["region"] = "auto".into();
    if !root.has("endpoint") {
        fields["endpoint"] = "https://storage.googleapis.com".into();
    }
    s3(&Field::root(&fields))
}

fn azure(root: &Field) -> Parsed<Service> {
    let of_principal = ["tenant_id", "client_id", "client_secret", "login_endpoint"];
    let others = ["endpoint", "account", "container", "path", "access_key", "sas_token", "timeout"];
    only(root, &[&others[..], &of_principal].concat())?;
    not_both(root, "access_key", "sas_token")?;
    not_both(root, "access_key", "client_secret")?;
    not_both(root, "sas_token", "client_secret")?;
    let account = root.required("account", |f| f.word("-"))?;
    let endpoint = root.optional("endpoint", |f| f.parsed(path::endpoint))?;
    let endpoint = endpoint.unwrap_or_else(|| format!("https://{account}.blob.core.windows.net"));
    Ok(Service::Azure(Azure {
        url: format!("{endpoint}/{}", root.required("container", |f| f.word("-$"))?),
        account,
        path: root_path(root)?,
        access_key: root.optional("access_key", secret)?,
        sas_token: root.optional("sas_token", secret)?,
        principal: of_principal.iter().any(|name| root.has(name)).then(|| service_principal(root)).transpose()?,
    }))
}

fn service_principal(root: &Field) -> Parsed<ServicePrincipal> {
    let login = root.optional("login_endpoint", |f| f.parsed(path::endpoint))?;
    let login = login.as_deref().unwrap_or("https://login.microsoftonline.com");
    Ok(ServicePrincipal {
        token_url: format!("{login}/{}/oauth2/v2.0/token", root.required("tenant_id", name)?),
        client_id: root.required("client_id", name)?,
        client_secret: root.required("client_secret", secret)?,
    })
}

fn http(root: &Field) -> Parsed<Service> {
    only(root, &["endpoint", "user", "password", "token", "timeout"])?;
    not_both(root, "password", "token")?;
    let login = || Ok((root.required("user", Field::text)?, root.required("password", secret)?));
    Ok(Service::Http(Http {
        endpoint: root.required("endpoint", |f| f.parsed(path::endpoint))?,
        login: (root.has("user") || root.has("password")).then(login).transpose()?,
        token: root.optional("token", secret)?,
    }))
}

fn sftp(root: &Field) -> Parsed<Service> {
    only(root, &["host", "port", "user", "path", "host_key", "private_key", "password", "in_place", "timeout"])?;
    let folder = |text: &str| if text.starts_with('/') { path::absolute(text) } else { path::relative(text) };
    let sftp = Sftp {
        host: root.required("host", Field::host)?,
        port: root.optional("port", |f| f.number(1..=65_535))?.unwrap_or(22),
        user: root.required("user", |f| f.word("._-@+\\"))?,
        path: root.optional("path", |f| f.parsed(folder))?.unwrap_or_default(),
        private_key: root.optional("private_key", secret)?,
        password: root.optional("password", secret)?,
        host_key: host_key(&root.get("host_key"))?,
        in_place: root.optional("in_place", Field::flag)?.unwrap_or(false),
    };
    if sftp.private_key.is_none() && sftp.password.is_none() {
        return Err(root.get("private_key").invalid("no credentials were given; add `private_key` or `password`"));
    }
    Ok(Service::Sftp(sftp))
}

/// Finds the key in a line of a `.pub` file or of `ssh-keyscan`.
fn host_key(field: &Field) -> Parsed<String> {
    let words: Vec<&str> = field.value.as_str().unwrap_or_default().split_whitespace().collect();
    let is_type = |word: &str| word.starts_with("ssh-") || word.starts_with("ecdsa-");
    let key = words.windows(2).find(|pair| is_type(pair[0]) && pair[1].starts_with("AAAA"));
    key.map(|pair| pair.join(" ")).ok_or_else(|| {
        field.invalid(
            "`host_key` must be the server's public key, like \"ssh-ed25519 AAAA…\"; get it with `ssh-keyscan HOST`",
        )
    })
}
