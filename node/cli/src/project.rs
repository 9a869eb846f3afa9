//! The YAML files of a project, and the commands that work on them: `apply`, `diff`, `export`, `schema` and `import`.

pub(crate) mod apply;
mod crontab;
pub(crate) mod documents;
pub(crate) mod export;
pub(crate) mod import;
mod positions;
pub mod readers;
pub(crate) mod schema;
mod writer;
