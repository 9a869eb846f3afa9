//! The YAML files of a project, and the commands that work on them: `init`, `check`, `apply`, `diff`, `export`, `schema` and `import`.

pub(crate) mod apply;
mod changes;
pub(crate) mod check;
pub(crate) mod cluster;
mod crontab;
pub(crate) mod documents;
pub(crate) mod export;
mod file_changes;
mod file_lists;
mod ignored;
pub(crate) mod import;
pub(crate) mod init;
mod kinds;
mod leftovers;
mod mistake;
mod numbers;
mod positions;
pub mod readers;
pub(crate) mod schema;
mod scripts;
mod sent;
mod sql_files;
pub(crate) mod trial_files;
mod variables;
pub(crate) mod writer;
