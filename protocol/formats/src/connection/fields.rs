//! A connection as it is written, with the fields of all types.

use super::{KeyId, Secret};
use crate::bandwidth::BandwidthFields;
use crate::description::types::{self, labels, or_secret, plain, texts};
use crate::written::syntax::{
    Syntax, choice, custom, flag, flattened, identifier, name, number, parsed, text, unchecked, word,
};
use crate::written::{Input, Parsed, Templated};
use crate::{path, record};
use relais_protocol::json_text::Json;
use relais_protocol::time::parse_duration_ms;
use std::collections::BTreeMap;
use std::time::Duration;

const SERVERS: &[&str] = &["sftp", "postgres", "mysql", "mssql"];
const LOGINS: &[&str] = &["http", "sftp", "postgres", "mysql", "mssql"];
const DATABASE_SERVERS: &[&str] = &["postgres", "mysql", "mssql"];
const OUTBOXES: &[&str] = &["postgres", "mysql", "sqlite"];
const BUCKETS: &[&str] = &["s3", "gcs"];
const S3: &[&str] = &["s3"];
const AZURE: &[&str] = &["azure"];
const SFTP: &[&str] = &["sftp"];

record! {
    /// The fields of a connection. Each names the types that have it.
    pub struct ConnectionFields {
        /// The type, which determines the other available fields.
        r#type: Templated<String> = text().described_as(plain("string")).required(),
        // The API stores this beside the settings.
        /// Restricts access to jobs in these queues.
        queues: Templated<Json> = unchecked(texts()).only_for(&["request"]),
        /// The server's hostname or IP address.
        host: Templated<String> = custom(types::text(), Input::host).only_for(SERVERS),
        /// The server's port.
        port: Templated<u32> = number(1..=65_535).only_for(SERVERS),
        /// How the connection to the server is encrypted.
        tls: Templated<Tls> = choice(&[("verify", Tls::Verify), ("unverified", Tls::Unverified), ("off", Tls::Off)])
            .or(Tls::Verify)
            .described_as(plain("string"))
            .only_for(DATABASE_SERVERS),
        /// The CA certificate used to verify the server, in PEM format.
        ca: Templated<String> = parsed(types::text(), certificates).only_for(DATABASE_SERVERS),
        /// The username to log in with.
        user: Templated<String> = text().only_for(LOGINS),
        /// The password to log in with.
        password: Templated<Secret> = credential().only_for(LOGINS),
        /// The labels that a node must have to use this connection.
        nodes: Templated<BTreeMap<String, String>> = custom(labels(), node_labels).or(BTreeMap::new()),
        /// The root directory for all paths, or the SQLite database file.
        path: Templated<String> = parsed(types::text(), path::relative)
            .or(String::new())
            .only_for(&["file", "s3", "gcs", "azure", "sftp", "sqlite"]),
        /// How long to wait for the server to respond.
        timeout: Templated<Duration> = parsed(types::duration(), timeout)
            .only_for(&["s3", "gcs", "azure", "http", "sftp", "postgres", "mysql", "mssql", "sqlite"]),
        /// The URL of the server.
        endpoint: Templated<String> = parsed(types::text(), path::endpoint).only_for(&["s3", "gcs", "azure", "http"]),
        /// The bearer token for a web server.
        token: Templated<Secret> = credential().only_for(&["http"]),
        /// The SQL Server named instance, used instead of `port`.
        instance: Templated<String> = word("_$#-").only_for(&["mssql"]),
        /// The name of the database.
        database: Templated<String> = identifier().only_for(DATABASE_SERVERS),
        /// If `true`, anyone with access to the connection can run SQL. If `false`, nobody can. If omitted, only admins can.
        sql: Templated<bool> = flag().only_for(&["postgres", "mysql", "mssql", "sqlite"]),
        /// The table from which Relais submits the jobs that an application inserts in its own transactions. `none` removes it.
        outbox: Templated<Vec<String>> = custom(types::one_or_more(), Input::table_name).only_for(OUTBOXES),
        /// The kinds of job that the outbox accepts; only `external` by default.
        outbox_kinds: Templated<Vec<String>> = custom(types::one_or_more(), job_kinds).only_for(OUTBOXES),
        /// The SFTP server's public host key.
        host_key: Templated<String> = text().only_for(SFTP),
        /// The SFTP user's private key.
        private_key: Templated<Secret> = credential().only_for(SFTP),
        /// Writes files directly under their final names, for servers that can't rename files.
        in_place: Templated<bool> = flag().only_for(SFTP),
        /// The bucket.
        bucket: Templated<String> = name().only_for(BUCKETS),
        /// The bucket's region.
        region: Templated<String> = name().only_for(S3),
        /// Whether the bucket name goes in the URL path or the hostname.
        addressing: Templated<Addressing> =
            choice(&[("path", Addressing::Path), ("virtual", Addressing::Virtual)]).only_for(S3),
        /// The maximum number of parts that the server accepts in a multipart upload.
        max_parts: Templated<u32> = number(1..=10_000).or(10_000).described_as(plain("integer")).only_for(S3),
        /// How the server encrypts new files.
        encryption: Templated<&'static str> = choice(&["AES256", "aws:kms", "aws:kms:dsse"].map(|method| (method, method)))
            .described_as(plain("string"))
            .only_for(S3),
        /// The KMS key for server-side encryption.
        kms_key_id: Templated<String> = word("-_:/").only_for(S3),
        /// The storage class of new files.
        storage_class: Templated<String> = word("_").only_for(S3),
        /// The access key ID.
        access_key_id: Templated<KeyId> = custom(or_secret(types::text()), key_id).only_for(BUCKETS),
        /// The secret access key.
        secret_access_key: Templated<Secret> = credential().only_for(BUCKETS),
        /// The session token for temporary credentials.
        session_token: Templated<Secret> = credential().only_for(S3),
        /// The storage account.
        account: Templated<String> = word("-").only_for(AZURE),
        /// The container.
        container: Templated<String> = word("-$").only_for(AZURE),
        /// The service principal's tenant ID.
        tenant_id: Templated<String> = name().only_for(AZURE),
        /// The service principal's client ID.
        client_id: Templated<String> = name().only_for(AZURE),
        /// The URL used to authenticate the service principal.
        login_endpoint: Templated<String> =
            parsed(types::text(), path::endpoint).or(path::ENTRA_ENDPOINT.to_owned()).only_for(AZURE),
        /// The service principal's client secret.
        client_secret: Templated<Secret> = credential().only_for(AZURE),
        /// The storage account key.
        access_key: Templated<Secret> = credential().only_for(AZURE),
        /// A shared access signature.
        sas_token: Templated<Secret> = credential().only_for(AZURE),
        /// The limit that all copies share. A database only has its time zone.
        rate: BandwidthFields = flattened::<BandwidthFields>(),
    }
}

/// The field `tls`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tls {
    /// Encrypts, and checks the server's certificate and name.
    Verify,
    /// Encrypts, and accepts any certificate.
    Unverified,
    /// Does not encrypt.
    Off,
}

/// Where a bucket's name goes in a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addressing {
    /// In the path.
    Path,
    /// In the hostname.
    Virtual,
}

fn credential() -> Syntax<Secret> {
    custom(or_secret(types::text()), secret)
}

fn secret(field: &Input) -> Parsed<Secret> {
    if !field.json().is_map() {
        return Err(field.invalid(
            "credentials can't be stored in a connection; store the value with `relais secrets set NAME`, and use \
             {\"secret\": \"NAME\"} here",
        ));
    }
    field.only(&["secret"])?;
    field.member("secret").required(|name| name.word("._-")).map(Secret)
}

fn key_id(field: &Input) -> Parsed<KeyId> {
    if field.json().is_map() { secret(field).map(KeyId::Secret) } else { field.word("._-+=:@$").map(KeyId::Plain) }
}

fn certificates(text: &str) -> Result<String, String> {
    if !text.contains("-----BEGIN CERTIFICATE-----") || text.contains("PRIVATE KEY") {
        return Err(
            "`ca` must contain certificates and no private key; use the contents of the CA's PEM file".to_owned()
        );
    }
    Ok(text.to_owned())
}

fn job_kinds(field: &Input) -> Parsed<Vec<String>> {
    let kinds = match field.json().is_list() {
        true => field.list(|kind| kind.word("._-"))?,
        false => field.word("._-,")?.split(',').map(str::to_owned).collect(),
    };
    if kinds.is_empty() || kinds.iter().any(String::is_empty) {
        return Err(field.invalid("list at least one kind of job, such as external,http"));
    }
    Ok(kinds)
}

fn node_labels(labels: &Input) -> Parsed<BTreeMap<String, String>> {
    labels.require_map()?;
    labels.members().map(|label| Ok((label.name().to_owned(), label.text()?))).collect()
}

fn timeout(text: &str) -> Result<Duration, String> {
    match parse_duration_ms(text)? {
        ms @ 1_000..=3_600_000 => Ok(Duration::from_millis(ms)),
        _ => Err("the timeout must be between 1s and 1h".to_owned()),
    }
}
