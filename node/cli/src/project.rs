//! The YAML files of a project, and the commands that work on them: `apply`, `diff`, `export`, `schema` and `import`.

pub(crate) mod apply;
mod changes;
mod crontab;
pub(crate) mod documents;
pub(crate) mod export;
mod ignored;
pub(crate) mod import;
mod numbers;
mod positions;
pub mod readers;
pub(crate) mod schema;
mod sent;
pub(crate) mod writer;
