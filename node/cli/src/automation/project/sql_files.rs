//! Replaces the `file` of SQL in a document by a `query` with its text.

use super::mistake::Mistake;
use super::numbers::with_field;
use crate::work::submit::input::tree::Node;
use relais_protocol::jobs::kind::JobKind;
use relais_spec::json::escaped;
use std::path::Path;
use std::rc::Rc;

/// `folder` is that of the document.
pub(super) fn read_into(document: &Rc<Node>, folder: &Path) -> Result<Rc<Node>, Mistake> {
    if let Some(job) = document
        .get("job")
        .filter(|job| job.get("kind").is_some_and(|kind| JobKind::meant_by(kind.as_text()) == JobKind::Sql))
    {
        let job = with_query(job, "payload", folder).map_err(|why| ("/job/payload/file".to_owned(), why))?;
        let Node::Map(entries) = &*job else { return Ok(document.clone()) };
        return Ok(with_field(document, "job", Node::Map(entries.clone())));
    }

    let Some(Node::Map(written)) = document.get("steps").map(|steps| &**steps) else { return Ok(document.clone()) };
    let mut steps = Vec::new();
    for (name, step) in written {
        let step =
            with_query(step, "sql", folder).map_err(|why| (format!("/steps/{}/sql/file", escaped(name)), why))?;
        steps.push((name.clone(), step));
    }
    Ok(with_field(document, "steps", Node::Map(steps)))
}

fn with_query(work: &Rc<Node>, field: &str, folder: &Path) -> Result<Rc<Node>, String> {
    let Some(sql) = work.get(field) else { return Ok(work.clone()) };
    let (Some(file), Node::Map(entries)) = (sql.get("file"), &**sql) else { return Ok(work.clone()) };
    if sql.get("query").is_some() {
        return Err("can't be combined with `query`; remove one of them".to_owned());
    }

    let path = folder.join(file.as_text());
    let bytes = std::fs::read(&path).map_err(|error| {
        format!("can't read {}: {error}; the path is relative to this file's directory", path.display())
    })?;
    let text = relais_protocol::text::decode(&bytes).map_err(|error| format!("{}: {error}", path.display()))?;

    let mut entries = entries.clone();
    entries.retain(|(key, _)| key != "file");
    entries.push(("query".to_owned(), Rc::new(Node::Text(text.into_owned()))));
    Ok(with_field(work, field, Node::Map(entries)))
}
