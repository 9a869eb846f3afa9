//! `relais init`: writes a small project that works.

use super::documents::PROJECT_FILE;
use super::schema::schema;
use crate::shared::failure::Failure;
use crate::shared::output::{Format, Printer};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The files, in which `NAME` stands for the name of the project.
const TEMPLATES: [(&str, &str); 3] = [
    (PROJECT_FILE, include_str!("init/project.yaml")),
    ("report.yaml", include_str!("init/report.yaml")),
    ("report.sh", include_str!("init/report.sh")),
];
const SCHEMA_FILE: &str = "relais.schema.json";
/// Leaves room for the rest of the workflow's name.
const NAME_LENGTH_MAX: usize = 40;

/// Create a starter project with a workflow, a script and a schema for editors
#[derive(clap::Args)]
#[command(after_help = "\
The project is named after its directory. This command doesn't need a cluster, and never overwrites
existing files.

Example:
  relais init shop")]
pub(crate) struct Init {
    /// The project directory, which is created if it doesn't exist
    #[arg(value_name = "DIR", default_value = ".")]
    folder: PathBuf,
}

impl Init {
    pub(crate) fn run(self) -> Result<u8, Failure> {
        let name = write_project(&self.folder)?;

        let printer = Printer::new(Format::Table);
        printer.line(&format!("created the project {name} in {}", self.folder.display()))?;
        printer
            .line("Next, start a cluster (for example with `relais dev`) and run these commands in that directory:")?;
        printer.line("  relais run report.yaml --follow    # try the workflow")?;
        printer.line("  relais apply . --prune             # make the cluster match this directory")?;
        Ok(0)
    }
}

/// Writes all files or none. Returns the name of the project.
fn write_project(folder: &Path) -> Result<String, Failure> {
    let whole_path = fs::create_dir_all(folder).and_then(|()| folder.canonicalize());
    let name = project_name(&whole_path.map_err(|error| not_created(folder, &error))?);

    let mut files = TEMPLATES.map(|(file, text)| (folder.join(file), text.replace("NAME", &name))).to_vec();
    files.push((folder.join(SCHEMA_FILE), format!("{:#}\n", schema())));

    let mut created = Vec::new();
    for (path, text) in &files {
        let written = File::create_new(path).and_then(|mut file| {
            created.push(path);
            file.write_all(text.as_bytes())
        });
        if let Err(error) = written {
            for own in created {
                let _ = fs::remove_file(own);
            }
            return Err(not_created(path, &error));
        }
    }
    Ok(name)
}

fn not_created(path: &Path, error: &io::Error) -> Failure {
    let path = path.display();
    if error.kind() == io::ErrorKind::AlreadyExists {
        Failure::Usage(format!(
            "{path} already exists, so nothing was changed; choose a new directory: relais init DIR"
        ))
    } else {
        Failure::Local(format!("can't create {path}: {error}; choose another directory: relais init DIR"))
    }
}

fn project_name(folder: &Path) -> String {
    let own = folder.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    let words: Vec<&str> = own.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    if words.is_empty() {
        return "project".to_owned();
    }

    let mut name = words.join("-");
    name.truncate(NAME_LENGTH_MAX);
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_folder_gives_a_valid_name() {
        for (folder, name) in
            [("/srv/My Shop (2)", "my-shop-2"), ("/.etl", "etl"), ("/数据", "project"), ("/", "project")]
        {
            assert_eq!(project_name(Path::new(folder)), name);
        }
    }

    #[test]
    fn a_file_in_the_way_leaves_the_folder_as_it_was() {
        let folder = tempfile::tempdir().unwrap();
        let script = folder.path().join("report.sh");
        fs::write(&script, "mine").unwrap();

        let refusal = write_project(folder.path()).unwrap_err().to_string();
        assert!(refusal.contains("report.sh already exists"), "{refusal}");
        assert_eq!(fs::read_to_string(script).unwrap(), "mine");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
