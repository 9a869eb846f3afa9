//! `relais check`: finds the mistakes of a project without a cluster.

use super::documents::{self, Documents};
use crate::shared::failure::Failure;
use crate::shared::output::humanize::plural;
use crate::shared::output::{Format, Printer};
use relais_host::clock::Clock;
use relais_spec::project::CheckDocuments;
use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;

/// Check YAML files for errors without connecting to a cluster
#[derive(clap::Args)]
#[command(after_help = "\
The exit code is 0 if the files are valid, and 2 otherwise. To also check that the cluster has the
required secrets and nodes, use `relais apply --dry-run`.

Examples:
  relais check
  relais check pipelines --env prod --strict")]
pub(crate) struct Check {
    /// A YAML file, or a directory of YAML files
    #[arg(default_value = ".")]
    path: PathBuf,
    /// Check only this environment from relais.yaml [default: all]
    #[arg(long, value_name = "NAME")]
    env: Option<String>,
    /// Treat warnings as errors
    #[arg(long)]
    strict: bool,
}

/// Messages, each once, with the environments in which they have come up.
#[derive(Default)]
struct Messages<'a> {
    in_order: Vec<String>,
    environments: HashMap<String, BTreeSet<&'a str>>,
}

impl<'a> Messages<'a> {
    fn add(&mut self, environment: &'a str, messages: impl IntoIterator<Item = String>) {
        for message in messages {
            if !self.environments.contains_key(&message) {
                self.in_order.push(message.clone());
            }
            self.environments.entry(message).or_default().insert(environment);
        }
    }

    /// Prints them, and returns their number.
    fn print(&self, environments_checked: usize) -> usize {
        for message in &self.in_order {
            let names: Vec<&str> = self.environments[message].iter().copied().collect();
            if names.len() == environments_checked {
                tell!("{message}");
            } else {
                tell!("{message} (with --env {})", names.join(", "));
            }
        }
        self.in_order.len()
    }
}

impl Check {
    pub(crate) fn run(self, check_documents: CheckDocuments) -> Result<u8, Failure> {
        let environments = match self.env {
            Some(name) => vec![name],
            None => documents::environments_of(&self.path)?,
        };

        let mut mistakes = Messages::default();
        let mut warnings = Messages::default();
        let mut assumed = BTreeSet::new();
        let mut count = 0;
        for environment in &environments {
            let documents = Documents::read_all(&self.path, Some(environment))?;
            let texts: Vec<&str> = documents.all.iter().map(|document| document.json.as_str()).collect();
            let found = check_documents(&texts, Clock::from_env().unix());
            count = texts.len();
            assumed.extend(found.assumed);

            mistakes.add(environment, documents.mistakes.iter().cloned());
            mistakes.add(environment, found.errors.iter().map(|one| documents.message(&one.pointer, &one.detail)));
            warnings.add(environment, documents.warnings.iter().cloned());
            for warning in found.warnings {
                warnings
                    .add(environment, [documents.message(&warning.pointer, &format!("warning: {}", warning.detail))]);
            }
        }

        let warnings = warnings.print(environments.len());
        let mistakes = mistakes.print(environments.len());
        if mistakes > 0 {
            return Err(Failure::Usage(plural(mistakes, "error")));
        }
        if self.strict && warnings > 0 {
            return Err(Failure::Usage(format!("found {}, which --strict doesn't allow", plural(warnings, "warning"))));
        }

        let printer = Printer::new(Format::Table);
        let scope =
            if environments.len() > 1 { format!(" with --env {}", environments.join(", ")) } else { String::new() };
        printer.line(&format!("no errors in {}{scope}", plural(count, "document")))?;
        for id in assumed {
            printer.line(&format!("the {id} must already exist in the cluster"))?;
        }
        Ok(0)
    }
}
