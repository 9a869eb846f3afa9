//! The fields `vars` and `environments` of a project, and how their values get into its documents.
//!
//! A workflow is sent with the variables that it reads, because some of its expressions are left for its runs. Any other document
//! is sent with the values in place.

use super::mistake::Mistake;
use super::numbers;
use crate::work::submit::input::tree::Node;
use crate::work::submit::input::yaml;
use relais_protocol::access::document::check_name;
use relais_spec::json::{Json, escaped};
use relais_spec::project::DEFAULT_ENVIRONMENT;
use relais_spec::spelling::nearest;
use relais_workflow::definition::vars::{self, Filler};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The variables of a project in all its environments.
#[derive(Default)]
pub(super) struct Variables {
    plain: Json,
    environments: BTreeMap<String, Json>,
    /// The names of the clusters, by environment.
    clusters: BTreeMap<String, ClusterField>,
}

fn read_map(node: &Rc<Node>, pointer: &str) -> Result<Json, Mistake> {
    let wrong = |why: String| (pointer.to_owned(), why);
    // This refuses aliases that would fill the memory.
    node.to_json(None).map_err(wrong)?;
    let text = numbers::all_as_written(node).to_json(None).map_err(wrong)?;
    let map = Json::parse(&text).map_err(|error| wrong(error.to_string()))?;
    if !map.is_map() && !map.is_null() {
        return Err(wrong("must be a map from names to values".to_owned()));
    }

    for (name, value) in map.members() {
        let wrong = |why: &str| Err((format!("{pointer}/{}", escaped(&name)), why.to_owned()));
        if !name.starts_with(|c: char| c.is_ascii_alphabetic())
            || name.contains(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        {
            return wrong("a variable name must start with a letter and contain only letters, digits and _");
        }
        if value.text().contains("${{") {
            return wrong("a variable can't contain an expression; put the expression where the variable is used");
        }
    }
    Ok(map)
}

/// Returns the cluster that an environment names.
fn read_cluster(fields: &Node, pointer: &str) -> Result<Option<String>, Mistake> {
    let Some(cluster) = fields.get("cluster") else { return Ok(None) };
    let is_name = !matches!(**cluster, Node::Map(_) | Node::List(_)) && !cluster.as_text().is_empty();

    // An environment without `vars` can list its variables directly, and one of them may have this name.
    if !is_name && fields.get("vars").is_some() {
        let why = "must be a cluster name, as shown by `relais cluster status`";
        return Err((format!("{pointer}/cluster"), why.to_owned()));
    }
    Ok(is_name.then(|| cluster.as_text().to_owned()))
}

/// The field `cluster` of an environment.
#[derive(Clone)]
pub(super) struct ClusterField {
    pub(super) name: String,
    /// Whether it stands among the variables. If a document reads it there, it names no cluster of Relais.
    pub(super) is_variable: bool,
}

impl Variables {
    /// Reads them from the project file.
    pub(super) fn read(settings: &Node) -> Result<Self, Mistake> {
        let plain = settings.get("vars").map(|vars| read_map(vars, "/vars")).transpose()?.unwrap_or_default();
        let mut environments = BTreeMap::new();
        let mut clusters = BTreeMap::new();
        let written = match settings.get("environments").map(|all| &**all) {
            Some(Node::Map(entries)) => &entries[..],
            Some(_) => {
                return Err((
                    "/environments".to_owned(),
                    "must be a map such as {prod: {vars: {NAME: VALUE}}}".to_owned(),
                ));
            }
            None => &[],
        };

        for (name, fields) in written {
            let pointer = format!("/environments/{}", escaped(name));
            check_name(name).map_err(|why| (pointer.clone(), why.to_string()))?;
            if name == DEFAULT_ENVIRONMENT {
                return Err((
                    pointer,
                    "this name is reserved for the top-level `vars`; put the values there".to_owned(),
                ));
            }
            let cluster = read_cluster(fields, &pointer)?;
            let known_fields = 1 + usize::from(cluster.is_some());
            let values = match (fields.get("vars"), &**fields) {
                (Some(vars), Node::Map(entries)) if entries.len() == known_fields => {
                    read_map(vars, &format!("{pointer}/vars"))?
                }
                (Some(_), _) => {
                    return Err((
                        pointer,
                        "has fields other than `vars` and `cluster`; move them into `vars`".to_owned(),
                    ));
                }
                (None, _) => read_map(fields, &pointer)?,
            };
            environments.insert(name.clone(), values);
            let is_variable = fields.get("vars").is_none();
            clusters.extend(cluster.map(|cluster| (name.clone(), ClusterField { name: cluster, is_variable })));
        }
        Ok(Self { plain, environments, clusters })
    }

    pub(super) fn cluster_of(&self, environment: &str) -> Option<ClusterField> {
        self.clusters.get(environment).cloned()
    }

    pub(super) fn environments(&self) -> Vec<&str> {
        self.environments.keys().map(String::as_str).collect()
    }

    /// Returns whether the plain `vars` are meant to work alone. They are not if they leave a variable to all environments.
    pub(super) fn work_without_environment(&self) -> bool {
        let is_in_all = |name: &str| self.environments.values().all(|values| values.member(name).is_some());
        let mut of_environments = self.environments.values().flat_map(Json::members);
        !of_environments.any(|(name, _)| self.plain.member(&name).is_none() && is_in_all(&name))
    }

    /// Returns the values in an environment.
    pub(super) fn values(&self, environment: Option<&str>) -> Result<Values, String> {
        let name = environment.unwrap_or(DEFAULT_ENVIRONMENT);
        let known = self.environments();
        let own = match (self.environments.get(name), nearest(name, known.iter().copied())) {
            (Some(own), _) => own.clone(),
            _ if name == DEFAULT_ENVIRONMENT => Json::default(),
            (_, Some(near)) => return Err(format!("there is no environment `{name}`; did you mean `{near}`?")),
            _ if known.is_empty() => {
                return Err(format!("there is no environment `{name}`; add `environments` to relais.yaml"));
            }
            _ => return Err(format!("there is no environment `{name}`; use one of {}", known.join(", "))),
        };

        let added = own.members().map(|(name, _)| name.into_owned()).filter(|name| self.plain.member(name).is_none());
        let has_any = self.plain.is_map() || !known.is_empty();
        Ok(Values {
            all: has_any.then(|| Json::map(self.plain.members().chain(own.members()))),
            unread: added.filter(|added| added != "cluster" || !self.clusters.contains_key(name)).collect(),
        })
    }
}

/// The variables in one environment.
pub(super) struct Values {
    /// `None` in a project without variables. There, `${{` is plain text in all documents but workflows.
    all: Option<Json>,
    /// Those that replace no plain variable, and that no document has read yet. They may be misspelt.
    pub(super) unread: BTreeSet<String>,
}

impl Values {
    /// Returns a document with its variables.
    pub(super) fn put_into(&mut self, document: &Rc<Node>) -> Result<Rc<Node>, Mistake> {
        let Node::Map(entries) = &**document else { return Ok(document.clone()) };
        let is_workflow = document.get("workflow").is_some();
        let own = match document.get("vars") {
            Some(own) if is_workflow => read_map(own, "/vars")?,
            _ if self.all.is_none() => return Ok(document.clone()),
            _ => Json::default(),
        };

        let of_project = self.all.clone().unwrap_or_default();
        let differs = |name: &str, value: &Json| of_project.member(name).is_some_and(|other| other != *value);
        if let Some((name, _)) = own.members().find(|(name, value)| differs(name, value)) {
            return Err((
                format!("/vars/{name}"),
                "relais.yaml sets this variable to a different value; remove one of the two definitions".to_owned(),
            ));
        }

        let text = document.to_json(None).map_err(|why| (String::new(), why))?;
        let read = vars::read_by(&Json::parse(&text).unwrap_or_default(), &of_project);
        self.unread.retain(|name| read.member(name).is_none());

        // A workflow gets a new version only if a variable that it reads has changed.
        let sent = Json::map(read.members().chain(own.members()));
        let mut entries = entries.clone();
        if is_workflow && (sent.count() > 0 || own.is_map()) {
            entries.retain(|(field, _)| field != "vars");
            entries.push(("vars".to_owned(), Rc::new(Node::Plain { written: String::new(), json: sent.to_string() })));
        }

        let pass = Pass { filler: Filler::new(Json::map(of_project.members().chain(own.members()))), is_workflow };
        pass.fill(&Rc::new(Node::Map(entries)), &[])
    }
}

/// One pass through a document.
struct Pass {
    filler: Filler,
    is_workflow: bool,
}

impl Pass {
    fn fill(&self, node: &Rc<Node>, path: &[&str]) -> Result<Rc<Node>, Mistake> {
        let inner = |key: &str, value: &Rc<Node>| self.fill(value, &[path, &[key]].concat());
        match &**node {
            Node::List(items) => {
                let items = items.iter().enumerate().map(|(at, item)| inner(&at.to_string(), item));
                Ok(Rc::new(Node::List(items.collect::<Result<_, _>>()?)))
            }
            Node::Map(entries) => {
                let entries = entries.iter().map(|(key, value)| inner(key, value).map(|value| (key.clone(), value)));
                Ok(Rc::new(Node::Map(entries.collect::<Result<_, _>>()?)))
            }
            scalar => match self.scalar(scalar.as_text(), path) {
                Ok(filled) => Ok(filled.unwrap_or_else(|| node.clone())),
                Err(why) => {
                    Err((path.iter().flat_map(|key| ["/".to_owned(), escaped(key).to_string()]).collect(), why))
                }
            },
        }
    }

    fn scalar(&self, text: &str, path: &[&str]) -> Result<Option<Rc<Node>>, String> {
        // Also for a workflow, only this machine can say which variable may be meant.
        let Some(value) = self.filler.fill(text)? else { return Ok(None) };
        let is_read_here = matches!(
            path,
            ["workflow"]
                | ["on", "schedule", ..]
                | ["defaults", "files", ..]
                | ["steps", _, "files", ..]
                | ["steps", _, "sql", "file"]
        );
        if self.is_workflow && !is_read_here {
            return Ok(None);
        }

        if value.text().contains("${{") {
            return Err("expressions in this field can only refer to `vars`".to_owned());
        }
        match value.as_str() {
            Some(text) => Ok(Some(Rc::new(Node::Text(text.into_owned())))),
            None if value.is_list() || value.is_map() => Ok(yaml::read(value.text())?.pop()),
            None => Ok(Some(Rc::new(Node::Plain { written: value.to_string(), json: value.to_string() }))),
        }
    }
}
