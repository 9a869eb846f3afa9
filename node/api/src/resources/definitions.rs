//! The parts that secrets, connections and channels have in common: names, versions, and who may use them.

pub(crate) mod channels;
pub(crate) mod connections;
mod exposure;
pub(crate) mod rights;
pub(crate) mod scoping;
pub(crate) mod secrets;
pub(crate) mod uses;

use crate::commit::commit_and_wait;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::schema::{self, Id, Time};
use crate::{Api, audit, premises, queue_access, read};
use actix_web::http::StatusCode;
use exposure::open_store;
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{
    DOCUMENTS_MAX, Document, DocumentChange, DocumentId, DocumentKind, DocumentRow, check_name,
};
use relais_protocol::access::guard::Premise;
use relais_protocol::jobs::spec::Labels;
use relais_protocol::queues::queue::{QueuePattern, covers};
use relais_protocol::record::Record;
use relais_spec::Warning;
use relais_spec::access::missing;
use relais_spec::json;
use rights::Rights;
use serde::Serialize;
use serde_json::{Map, Value};
use uses::{User, Users};
use utoipa::ToSchema;

/// The maximum number of queues to which a definition can be limited.
const QUEUES_MAX: usize = 64;
/// The fields of a response that a client may send back, although it can't set them.
const READ_ONLY: [&str; 8] =
    ["name", "version", "updated_at", "last_used_at", "last_used_by", "used_by", "lacks", "warnings"];

/// A secret, connection or channel, without its contents.
#[derive(Serialize, ToSchema)]
#[schema(as = Definition)]
pub(crate) struct DefinitionView {
    name: String,
    /// Increases with every change.
    version: u64,
    /// The queues whose jobs can use this object. Empty means all queues.
    #[schema(value_type = Vec<schema::QueuePattern>)]
    queues: Vec<QueuePattern>,
    /// The labels that a node needs in order to use this object.
    #[schema(value_type = schema::Labels)]
    nodes: Labels,
    updated_at: Time,
    last_used_at: Option<Time>,
    /// The last job that used this object.
    last_used_by: Option<Id>,
    /// The other objects that refer to this object. Only included in responses to `GET`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    used_by: Vec<User>,
    /// The secrets, connections and channels that this object refers to but can't use.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lacks: Vec<String>,
    /// Warnings about restrictions that are less effective than they appear. Each warning ends with a suggested fix.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Warning>,
}

impl DefinitionView {
    /// Leaves out the queues and the jobs of other teams.
    fn of((row, definition): (&DocumentRow, &Document), caller: &Caller) -> Self {
        let own_queues = &caller.details.queues;
        let last_use = row.last_use.filter(|_| covers(own_queues, &definition.queues));
        Self {
            name: row.id.name.clone(),
            version: row.version,
            queues: definition.queues_visible_to(own_queues).cloned().collect(),
            nodes: definition.nodes.clone(),
            updated_at: Time(row.updated_at),
            last_used_at: last_use.map(|(at, _)| Time(at)),
            last_used_by: last_use.map(|(_, job)| Id(job)),
            used_by: Vec::new(),
            lacks: Vec::new(),
            warnings: Vec::new(),
        }
    }
}

/// A connection or a channel with its settings. They name secrets, but have no values of them.
#[derive(Serialize)]
struct SettingsView {
    #[serde(flatten)]
    definition: DefinitionView,
    #[serde(flatten)]
    settings: Map<String, Value>,
}

impl SettingsView {
    fn of(found: (&DocumentRow, &Document), ledger: &Ledger, users: &Users, caller: &Caller) -> Self {
        let (row, stored) = found;
        let settings = settings_of(stored);
        let definition = DefinitionView {
            used_by: users.visible_to(ledger, caller, &row.id),
            lacks: uses::lacks_of_settings(ledger, stored),
            warnings: Vec::from_iter(open_store(ledger, caller, &row.id, stored)),
            ..DefinitionView::of(found, caller)
        };
        Self { definition, settings }
    }
}

/// Returns the definitions of a kind that the caller's queues may use.
fn visible<'a>(
    ledger: &'a Ledger,
    caller: &'a Caller,
    kind: DocumentKind,
) -> impl Iterator<Item = (&'a DocumentRow, &'a Document)> {
    ledger.documents(kind).filter(|(_, definition)| definition.is_visible_to(&caller.details.queues))
}

/// Returns a definition that the caller's queues may use. To the caller, the others don't exist.
fn find<'a>(ledger: &'a Ledger, caller: &Caller, id: &DocumentId) -> Result<(&'a DocumentRow, &'a Document), Problem> {
    let own_queues = &caller.details.queues;
    let found = ledger.document(id).filter(|(_, definition)| definition.is_visible_to(own_queues));
    found.ok_or_else(|| Problem::new(ProblemKind::NotFound, missing(ledger, id, own_queues)))
}

/// Returns what decides which definitions the caller may change.
pub(crate) async fn rights<'a>(api: &Api, caller: &'a Caller) -> Result<Rights<'a>, Problem> {
    let is_queue_admin = caller.admin_queues().is_some_and(|queues| !queues.is_empty());
    let users = if is_queue_admin { users(api).await? } else { Users::default() };
    Ok(Rights { caller, users })
}

/// Finds the users of all secrets, connections and channels.
pub(crate) async fn users(api: &Api) -> Result<Users, Problem> {
    let backend = api.backend.clone();
    let uses = api.uses.clone();
    read::in_turn(api, move || uses.users(&*backend)).await
}

/// Returns all connections or all channels.
async fn all_settings(api: &Api, caller: &Caller, kind: DocumentKind) -> Result<Vec<SettingsView>, Problem> {
    let users = users(api).await?;
    let ledger = api.backend.ledger();
    Ok(visible(&ledger, caller, kind).map(|found| SettingsView::of(found, &ledger, &users, caller)).collect())
}

/// `GET` for a connection or a channel.
pub(crate) async fn show(api: &Api, request: &Request, kind: DocumentKind) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let users = users(api).await?;

    let ledger = api.backend.ledger();
    let id = kind.named(&request.object);
    let found = find(&ledger, &request.caller, &id).map_err(|problem| freshness.not_found(problem))?;
    let view = SettingsView::of(found, &ledger, &users, &request.caller);
    Ok(Response::json(&view)?.with_staleness(freshness.stale_ms))
}

/// The most values in the settings of a connection or a channel.
const VALUES_MAX: usize = 64 << 10;

/// The body of a `PUT` for a connection or a channel.
struct RawSettings {
    settings: Map<String, Value>,
    queues: Option<Vec<QueuePattern>>,
}

impl RawSettings {
    fn read(body: &[u8]) -> Result<Self, Problem> {
        // A document of `apply` can be far longer than the body of a `PUT`, and its tree a hundred times as large.
        if body.iter().filter(|byte| b"{[,".contains(byte)).count() > VALUES_MAX {
            return Err(Problem::new(
                ProblemKind::TooLarge,
                "the definition contains too many values; check its fields",
            ));
        }
        let mut settings: Map<String, Value> = json::read(body)?;
        settings.retain(|field, _| !READ_ONLY.contains(&field.as_str()));
        let queues: Option<Vec<String>> = serde_json::from_value(settings.remove("queues").unwrap_or_default())
            .map_err(|_| Problem::invalid_field("/queues", "must be an array of queue names"))?;
        Ok(Self { settings, queues: queues.map(parse_queues).transpose()? })
    }

    /// Refuses settings that name a secret which does not exist.
    fn check_secrets(&self, api: &Api, caller: &Caller) -> Result<(), Problem> {
        for (field, value) in &self.settings {
            let (ledger, secret) =
                (api.backend.ledger(), value["secret"].as_str().map(|name| DocumentKind::Secret.named(name)));
            if let Some(id) = secret.filter(|id| ledger.document(id).is_none()) {
                return Err(Problem::invalid_field(format!("/{field}"), missing(&ledger, &id, &caller.details.queues)));
            }
        }
        Ok(())
    }

    fn into_document(self, nodes: Option<Labels>) -> Document {
        let text = Value::from(self.settings).to_string();
        Document { text, queues: self.queues.unwrap_or_default(), nodes: nodes.unwrap_or_default() }
    }

    /// Stores valid settings.
    async fn store(self, api: &Api, change: Change<'_>, nodes: Option<Labels>) -> HandlerResult {
        self.check_secrets(api, change.caller)?;
        let Self { settings, queues } = self;
        let (status, definition) = change.set(api, Value::from(settings.clone()).to_string(), queues, nodes).await?;
        Response::json_with_status(status, &SettingsView { definition, settings })
    }
}

/// Checks the body for a connection or a channel like a `PUT`, and returns its content. If the body has no `queues`,
/// `implied_queues` chooses them, given the stored definition.
pub(crate) fn plan(
    api: &Api,
    caller: &Caller,
    id: &DocumentId,
    body: &[u8],
    implied_queues: impl FnOnce(Option<&Document>) -> Result<Vec<QueuePattern>, Problem>,
) -> Result<Document, Problem> {
    check_name(&id.name).map_err(|why| Problem::invalid_field(format!("/{}", id.kind.as_str()), why))?;
    let (mut raw, nodes) = match id.kind {
        DocumentKind::Channel => (channels::read(body, &id.name)?, None),
        _ => connections::read(body)?,
    };
    let before = api.backend.ledger().document(id).map(|(_, before)| before.clone());
    if before.as_ref().is_some_and(|before| !before.is_visible_to(&caller.details.queues)) {
        return Err(queue_access::name_is_taken(&id.name));
    }
    raw.check_secrets(api, caller)?;
    if id.kind == DocumentKind::Connection {
        connections::settle_outbox(api, &mut raw, before.as_ref())?;
        connections::fill_in_time_zone(api, &mut raw, before.as_ref())?;
    }

    raw.queues = Some(match raw.queues {
        Some(queues) => chosen_queues(&api.backend.ledger(), queues),
        None => implied_queues(before.as_ref())?,
    });
    if nodes.is_none() && before.is_some_and(|before| !before.nodes.is_empty()) {
        return Err(must_name_limit(id, "nodes", "{}"));
    }
    Ok(raw.into_document(nodes))
}

/// A file must not open a definition to everybody just by leaving a field out.
pub(crate) fn must_name_limit(id: &DocumentId, field: &str, none: &str) -> Problem {
    let detail = format!(
        "the {id} currently has a `{field}` restriction; include `{field}` to keep it, or write `{field}: {none}` to remove the \
         restriction"
    );
    Problem::invalid_field("", detail)
}

/// The part of [`plan`] that needs no cluster.
pub(crate) fn read_alone(id: &DocumentId, body: &[u8]) -> Result<Document, Problem> {
    check_name(&id.name).map_err(|why| Problem::invalid_field(format!("/{}", id.kind.as_str()), why))?;
    let (raw, nodes) = match id.kind {
        DocumentKind::Channel => (channels::read(body, &id.name)?, None),
        _ => connections::read(body)?,
    };
    Ok(raw.into_document(nodes))
}

/// Returns the settings of a connection or a channel. Unreadable ones are shown as text, which `apply` rejects in an export.
fn settings_of(document: &Document) -> Map<String, Value> {
    let as_text = |_| Map::from_iter([("unreadable".to_owned(), document.text.as_str().into())]);
    serde_json::from_str(&document.text).unwrap_or_else(as_text)
}

/// Returns a connection or a channel as the body of a `PUT`.
pub(crate) fn shown(document: &Document) -> Value {
    let mut fields = settings_of(document);
    fields.extend((!document.queues.is_empty()).then(|| ("queues".to_owned(), serde_json::json!(document.queues))));
    fields.extend((!document.nodes.is_empty()).then(|| ("nodes".to_owned(), serde_json::json!(document.nodes))));
    fields.into()
}

/// In a cluster with teams, an empty list would later be mistaken for a missing scope, and [narrowed](scoping).
fn chosen_queues(ledger: &Ledger, queues: Vec<QueuePattern>) -> Vec<QueuePattern> {
    let is_shared = queues.is_empty() && !ledger.team_queues().is_empty();
    if is_shared { Vec::from_iter(QueuePattern::parse("*")) } else { queues }
}

/// A new password or address must not open a definition to everybody. A new one gets the queues of its admin.
pub(crate) fn queues_if_left_out(
    ledger: &Ledger,
    caller: &Caller,
    id: &DocumentId,
    before: Option<&Document>,
) -> Result<Vec<QueuePattern>, Problem> {
    if before.is_none() && caller.is_cluster_admin() && !ledger.team_queues().is_empty() {
        let detail = format!(
            "this cluster has teams, so say which queues may use the {id}: add --queue NAME, or --queue '*' to share it with \
             all of them (in a file or in the API, set `queues`)"
        );
        return Err(Problem::invalid_field("/queues", detail));
    }
    Ok(before.map_or_else(|| caller.admin_queues().unwrap_or_default(), |before| before.queues.clone()))
}

pub(crate) fn parse_queues(queues: Vec<String>) -> Result<Vec<QueuePattern>, Problem> {
    if queues.len() > QUEUES_MAX {
        return Err(Problem::invalid_field(
            "/queues",
            format!("has more than {QUEUES_MAX} items; use patterns like `etl-*`"),
        ));
    }
    let parse = |(index, queue): (usize, &String)| {
        QueuePattern::parse(queue).map_err(|why| Problem::invalid_field(format!("/queues/{index}"), why))
    };
    queues.iter().enumerate().map(parse).collect()
}

fn check_nodes(labels: Labels) -> Result<Labels, Problem> {
    let mut errors = Vec::new();
    let labels = relais_spec::fields::labels(Some(labels), "/nodes", &mut errors);
    if errors.is_empty() { Ok(labels) } else { Err(Problem::invalid_fields(errors)) }
}

/// A change of a definition that is being prepared.
struct Change<'a> {
    caller: &'a Caller,
    id: DocumentId,
    version: u64,
    before: Option<Document>,
}

impl<'a> Change<'a> {
    /// Looks up the current version.
    async fn begin(api: &Api, caller: &'a Caller, id: DocumentId) -> Result<Self, Problem> {
        check_name(&id.name).map_err(|why| Problem::new(ProblemKind::InvalidRequest, why))?;
        read::refresh(api, false).await.require_current()?;
        let ledger = api.backend.ledger();
        let before = ledger.document(&id).map(|(_, definition)| definition.clone());
        Ok(Self { caller, version: ledger.next_version(&id), id, before })
    }

    /// Returns the premises on which the caller may store this content, or with `None` delete the definition.
    async fn authorize(&self, api: &Api, content: Option<&Document>) -> Result<Vec<Premise>, Problem> {
        let rights = rights(api, self.caller).await?;
        rights.check(&api.backend.ledger(), &self.id, content)
    }

    async fn commit(&self, api: &Api, content: Option<Document>) -> Result<(), Problem> {
        let allowed_if = self.authorize(api, content.as_ref()).await?;
        let change = DocumentChange { id: self.id.clone(), version: self.version, content, fields: Default::default() };
        premises::with(allowed_if, commit_and_wait(api, Record::DocumentChanged(Box::new(change)))).await
    }

    /// Stores the new content. Returns the status of the response, and the definition. Queues and nodes that are left out stay
    /// as they are.
    async fn set(
        self,
        api: &Api,
        text: String,
        queues: Option<Vec<QueuePattern>>,
        nodes: Option<Labels>,
    ) -> Result<(StatusCode, DefinitionView), Problem> {
        let queues = match queues {
            Some(queues) => chosen_queues(&api.backend.ledger(), queues),
            None => queues_if_left_out(&api.backend.ledger(), self.caller, &self.id, self.before.as_ref())?,
        };
        let nodes = nodes.or_else(|| Some(self.before.as_ref()?.nodes.clone())).unwrap_or_default();
        let content = Document { text, queues, nodes };
        if self.before.is_none() && api.backend.ledger().documents(self.id.kind).count() >= DOCUMENTS_MAX {
            let detail = format!(
                "the cluster has reached the limit of {DOCUMENTS_MAX} {}s; delete some first",
                self.id.kind.as_str()
            );
            return Err(Problem::new(ProblemKind::Conflict, detail));
        }
        self.commit(api, Some(content.clone())).await?;

        let Self { caller, id, version, before } = self;
        let ledger = api.backend.ledger();
        let warnings = Vec::from_iter(open_store(&ledger, caller, &id, &content));
        let row = DocumentRow {
            last_use: ledger.document(&id).and_then(|(row, _)| row.last_use),
            id,
            version,
            content: None,
            updated_at: api.backend.now(),
            changed: Default::default(),
            fields: Default::default(),
        };
        let status = if before.is_some() { StatusCode::OK } else { StatusCode::CREATED };
        Ok((status, DefinitionView { warnings, ..DefinitionView::of((&row, &content), caller) }))
    }
}

/// `DELETE` for a secret, a connection or a channel.
pub(crate) async fn delete(api: &Api, request: &Request, kind: DocumentKind) -> HandlerResult {
    let change = Change::begin(api, &request.caller, kind.named(&request.object)).await?;
    if change.before.is_none() && audit::changes_made(api).is_some() {
        audit::nothing_changed();
        return Ok(Response::no_content());
    }

    find(&api.backend.ledger(), change.caller, &change.id)?;
    connections::check_no_outbox(api, &change.id)?;
    if kind == DocumentKind::Channel {
        change.authorize(api, None).await?;
        channels::check_unused(api, change.caller, &change.id).await?;
    }
    change.commit(api, None).await?;
    Ok(Response::no_content())
}
