//! Opens the source and the target of a task.

use crate::error::{Error, Kind, Result};
use crate::far::client;
use crate::far::server::{self, Grant};
use crate::merge::Merged;
use crate::store::azure::Container;
use crate::store::folders::Folders;
use crate::store::http::Site;
use crate::store::local::Local;
use crate::store::s3::Bucket;
use crate::store::sftp::Remote;
use crate::store::{Entry, Opened, Settings, Source, Store, as_folder, short_hash, split};
use crate::throttle::Throttle;
use percent_encoding::percent_decode_str;
use relais_copy_tables::Login;
use relais_formats::{
    self as spec, Connection, CopySpec, CopyTask, Direction, Http, Layout, Mode, Secrets, Service, TestTask, Verify,
};
use relais_protocol::time::UnixMs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const TEST_TIMEOUT: Duration = Duration::from_secs(25);

pub(crate) struct Ends {
    pub(crate) source: Arc<dyn Source>,
    /// The source again, unless it is a web server or a merge.
    pub(crate) source_store: Option<Arc<dyn Store>>,
    pub(crate) source_path: String,
    /// The name that the source has in a target folder, if it is one file.
    pub(crate) file_name: String,
    pub(crate) reading: Arc<Throttle>,
    pub(crate) target: Arc<dyn Store>,
    pub(crate) target_path: String,
    pub(crate) writing: Arc<Throttle>,
    /// The one of the two throttles that shows the progress best.
    pub(crate) meter: Arc<Throttle>,
    /// The files that a merge joins.
    pub(crate) merged_files: Vec<Entry>,
}

/// An end before it is opened.
struct Place {
    connection: Option<(String, Connection)>,
    service: Service,
    path: String,
    is_far: bool,
}

impl Place {
    fn of(end: &spec::End, task: &CopyTask) -> Result<Self> {
        let is_far = task.far.as_ref().is_some_and(|far| end.connection() == Some(&far.connection));
        Ok(match end {
            spec::End::Connection { name, path } => {
                let missing = || {
                    Kind::Fatal
                        .because(format!("connection {name} doesn't exist; create it with `relais connections set`"))
                };
                let connection = Connection::parse(task.connections.get(name).ok_or_else(missing)?)?;
                let (service, path) = (connection.service.clone(), task.expand(path));
                Self { connection: Some((name.clone(), connection)), service, path, is_far }
            }
            spec::End::Local(path) => {
                let path = without_links(&task.expand(path)).trim_start_matches('/').to_owned();
                Self { connection: None, service: Service::File("/".to_owned()), path, is_far }
            }
            spec::End::Artifacts(path) => {
                let folder = std::env::current_dir()?;
                let path = as_folder(folder.to_string_lossy().trim_start_matches('/')) + &task.expand(path);
                Self { connection: None, service: Service::File("/".to_owned()), path, is_far }
            }
            spec::End::Url(url) => {
                let http = Http { endpoint: task.expand(url), login: None, token: None };
                Self { connection: None, service: Service::Http(http), path: String::new(), is_far }
            }
        })
    }

    fn connection(&self) -> Option<&Connection> {
        self.connection.as_ref().map(|(_, connection)| connection)
    }

    fn is_local(&self) -> bool {
        matches!(self.service, Service::File(_)) && !self.is_far
    }

    fn settings(&self, task: &CopyTask, verify: Verify, resumes: Option<UnixMs>) -> Settings {
        Settings {
            secrets: task.secrets.clone(),
            timeout: self.connection().map_or(Connection::TIMEOUT, |connection| connection.timeout),
            verify,
            owner: short_hash(&format!("{} {}", task.job_id, task.shard_index)),
            fence: task.fence,
            resumes,
        }
    }

    async fn open(&self, settings: Settings, throttle: &Arc<Throttle>) -> Result<Opened> {
        match &self.connection {
            Some((name, _)) if self.is_far => client::open(name, &self.service, &settings, throttle.clone()).await,
            _ => open(&self.service, settings, throttle).await,
        }
    }
}

/// Resolves the symbolic links in the part of a plain path that exists. The user has named those.
fn without_links(path: &str) -> String {
    let resolve = |above: &Path| {
        Some(format!(
            "{}/{}",
            above.canonicalize().ok()?.to_str()?,
            Path::new(path).strip_prefix(above).ok()?.to_str()?
        ))
    };
    let resolved = Path::new(path).ancestors().find_map(resolve).unwrap_or_else(|| path.to_owned());
    if path.ends_with('/') { as_folder(&resolved) } else { resolved.trim_end_matches('/').to_owned() }
}

impl Ends {
    pub(crate) async fn open(task: &CopyTask, spec: &CopySpec, resumes: Option<UnixMs>) -> Result<Self> {
        let (from, to) = (Place::of(&spec.from, task)?, Place::of(&spec.to, task)?);
        spec.check_connections(from.connection(), to.connection())?;
        let settings = |place: &Place| place.settings(task, spec.verify, resumes);
        let throttle = |place: &Place, has_job_limit: bool| {
            let connection = place.connection.clone().map(|(name, connection)| (name, connection.bandwidth));
            Arc::new(Throttle::new(
                connection,
                has_job_limit.then(|| (spec.limits.bandwidth.clone(), task.shard_count)),
            ))
        };
        // The limit of the job holds where the network is.
        let (reading, writing) = (throttle(&from, !from.is_local()), throttle(&to, !to.is_local() || from.is_local()));
        let meter = if to.is_local() && !from.is_local() { reading.clone() } else { writing.clone() };
        let (mut source, mut source_store) = from.open(settings(&from), &reading).await.map_err(Error::of_source)?;
        let (_, target) = to.open(settings(&to), &writing).await.map_err(Error::of_target)?;
        let file_name = match (&spec.from, &from.service) {
            (spec::End::Local(path), _) => task.expand(split(path).1),
            (_, Service::Http(http)) if from.path.is_empty() => {
                let path = http.endpoint.split(['?', '#']).next().unwrap_or_default();
                split(&percent_decode_str(path).decode_utf8_lossy()).1.to_owned()
            }
            _ => split(&from.path).1.to_owned(),
        };
        let target = target.expect("a web server was refused as the target");
        let mut merged_files = Vec::new();
        if spec.layout == Layout::Merge {
            let (folder, merged) = (as_folder(&from.path), target.address() + &to.path);
            if let Some(store) = source_store.take()
                && merged.strip_prefix(&(store.address() + &folder)).is_some_and(|name| spec.filter.takes(name))
            {
                return Err(Kind::Fatal.because(
                    "the merged file would be one of its own inputs; exclude it, or write it somewhere else",
                ));
            }
            let merging = Merged::of(source, &folder, &spec.filter, spec.filter.window(task));
            let mut merged = merging.await.map_err(Error::of_source)?;
            merged_files = std::mem::take(&mut merged.listed);
            source = Arc::new(merged);
        }
        Ok(Self {
            source,
            source_store,
            source_path: from.path,
            file_name,
            reading,
            target,
            target_path: to.path,
            writing,
            meter,
            merged_files,
        })
    }
}

pub(crate) async fn open(service: &Service, settings: Settings, throttle: &Arc<Throttle>) -> Result<Opened> {
    let store: Arc<dyn Store> = match service {
        Service::File(path) => Arc::new(Folders::new(Local::open(path)?, settings)),
        Service::Sftp(server) => Arc::new(Folders::new(Remote::new(server, settings.clone()), settings)),
        Service::S3(s3) => Arc::new(Bucket::open(s3, settings).await?),
        Service::Azure(azure) => Arc::new(Container::open(azure, settings).await?),
        Service::Http(http) => return Ok((Arc::new(Site::open(http, &settings, throttle.clone()).await?), None)),
        Service::Database(_) => unreachable!("a database was refused as a store of files"),
    };
    Ok((store.clone(), Some(store)))
}

/// Serves the far end of a copy to the engine that runs it.
pub(crate) async fn serve(task: CopyTask) -> Result<()> {
    let spec = CopySpec::parse(&task.payload)?;
    let (from, to) = (Place::of(&spec.from, &task)?, Place::of(&spec.to, &task)?);
    let (place, changes) = (if from.is_far { &from } else { &to }, !spec.dry_run && spec.mode != Mode::Check);
    let bad_rows = spec.table.as_ref().and_then(|table| table.bad_rows.as_ref()).filter(|_| changes);
    let grant = Grant {
        path: place.path.clone(),
        bad_rows: bad_rows.map(|end| path_of(end, &task)).transpose()?,
        may_write: changes && to.is_far,
        may_delete: changes && (to.is_far || spec.mode == Mode::Move),
        filter: from.is_far.then(|| spec.filter.clone()),
    };
    let settings = |resumes| place.settings(&task, spec.verify, resumes);
    server::run(grant, async |resumes| open(&place.service, settings(resumes), &Arc::default()).await).await
}

pub(crate) fn settings_to_list(secrets: Secrets, timeout: Duration) -> Settings {
    Settings { secrets, timeout, verify: Verify::Size, owner: String::new(), fence: 0, resumes: None }
}

/// Opens a store of files that is only listed.
pub(crate) async fn open_to_list(connection: &Connection, secrets: Secrets) -> Result<Arc<dyn Source>> {
    Ok(open(&connection.service, settings_to_list(secrets, connection.timeout), &Arc::default()).await?.0)
}

/// Checks that this node can list the root of a connection. It stores nothing. Returns a warning, if there is one.
pub(crate) async fn test(task: TestTask) -> Result<Option<String>> {
    let Connection { service, timeout, .. } = Connection::parse(&task.connection)?;
    let settings = settings_to_list(task.secrets, timeout);
    if let Service::Database(database) = service {
        let login = Login { timeout: timeout.min(TEST_TIMEOUT), ..login(database, &settings)? };
        let inexact = crate::host::blocking(move || login.test()).await?;
        return Ok((!inexact.is_empty())
            .then(|| format!("some values don't survive a round trip to this server: {}", inexact.join("; "))));
    }
    let (source, _) = open(&service, settings, &Arc::default()).await?;
    tokio::time::timeout(TEST_TIMEOUT, source.check("")).await.map_err(|_| {
        Kind::Failed.because(format!(
            "no valid response from the storage service within {TEST_TIMEOUT:?}: it is unreachable, or keeps answering with \
                a server error; check its address and its logs"
        ))
    })??;
    Ok(None)
}

/// The end that has the files, in a copy whose other end is a database. Between two databases, it is the node's disk.
pub(crate) struct FileEnd {
    pub(crate) source: Arc<dyn Source>,
    /// The source again, unless it is a web server.
    pub(crate) store: Option<Arc<dyn Store>>,
    pub(crate) path: String,
    pub(crate) throttle: Arc<Throttle>,
}

/// Opens the files of a copy of a table.
pub(crate) async fn open_for_table(task: &CopyTask, spec: &CopySpec, direction: &Direction) -> Result<FileEnd> {
    let (from, to) = (Place::of(&spec.from, task)?, Place::of(&spec.to, task)?);
    spec.check_connections(from.connection(), to.connection())?;
    let (files, about): (_, fn(Error) -> Error) = match direction {
        Direction::Load(_) => (from, Error::of_source),
        Direction::Export(_) => (to, Error::of_target),
        Direction::Between(..) => (Place::of(&spec::End::Local("/".to_owned()), task)?, Error::of_target),
    };
    let limit = files.connection.clone().map(|(name, connection)| (name, connection.bandwidth));
    let throttle = Arc::new(Throttle::new(limit, Some((spec.limits.bandwidth.clone(), 1))));
    let (source, store) = files.open(files.settings(task, spec.verify, None), &throttle).await.map_err(about)?;
    Ok(FileEnd { source, store, path: files.path, throttle })
}

/// Returns the login for an end that has a table.
pub(crate) fn login_of(end: &spec::End, task: &CopyTask) -> Result<Login> {
    let place = Place::of(end, task)?;
    let Service::Database(database) = &place.service else {
        unreachable!("a store was refused as the end with a table")
    };
    login(database.clone(), &place.settings(task, Verify::Size, None))
}

/// Returns the path of an end below the root of its store.
pub(crate) fn path_of(end: &spec::End, task: &CopyTask) -> Result<String> {
    Ok(Place::of(end, task)?.path)
}

pub(crate) fn login(database: spec::Database, settings: &Settings) -> Result<Login> {
    let password = database.password().map(|secret| settings.secret(secret).map(str::to_owned)).transpose()?;
    Ok(Login { database, password, timeout: settings.timeout })
}
