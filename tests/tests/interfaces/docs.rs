//! Runs the commands of each documentation page on a cluster, and checks that they print what the page shows.
//!
//! Each `sh` block runs under `bash -eu` in the page's own directory, with `relais` on the PATH and a node's address in
//! `RELAIS_ADDR`. A `text output` block lists lines that the preceding block must print. Besides the standard Linux utilities,
//! the blocks use [`PROGRAMS`].

mod examples;
mod links;
mod output;
pub(crate) mod page;
mod stand_ins;

use examples::Block;
use page::Page;
use relais_tests::cluster::{Cluster, Dev, Options, TestPermit, free_address, program};
use relais_tests::tier;
use stand_ins::StandIns;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::time::Instant;

/// The page that runs on `relais dev`, because it kills a node.
const QUICKSTART: &str = "docs/start/quickstart.md";
/// Seconds that one block may take.
const BLOCK_LIMIT: &str = "180";
/// How long a block is repeated while it waits for background work.
const POLL_LIMIT: Duration = Duration::from_secs(120);
/// The programs that the README lists as needed by the tests.
const PROGRAMS: [&str; 4] = ["curl", "openssl", "python3", "uptime"];

/// One test for each page.
macro_rules! pages {
    ($($test:ident: $path:literal,)*) => {
        const PAGES: &[&str] = &[$($path,)* QUICKSTART];

        $(#[test]
        fn $test() {
            run_commands($path);
        })*
    };
}

pages! {
    readme: "README.md",
    overview: "docs/README.md",
    start_install: "docs/start/install.md",
    start_concepts: "docs/start/concepts.md",
    start_web_page: "docs/start/web-page.md",
    start_comparison: "docs/start/comparison.md",
    guides_workflows: "docs/guides/workflows.md",
    guides_triggers: "docs/guides/triggers.md",
    guides_sub_workflows: "docs/guides/sub-workflows.md",
    guides_debugging: "docs/guides/debugging.md",
    guides_failed_runs: "docs/guides/failed-runs.md",
    guides_environments_and_ci: "docs/guides/environments-and-ci.md",
    guides_cron: "docs/guides/cron.md",
    guides_alerts: "docs/guides/alerts.md",
    guides_email: "docs/guides/email.md",
    guides_http: "docs/guides/http.md",
    guides_copy_files: "docs/guides/copy-files.md",
    guides_loads: "docs/guides/loads.md",
    guides_exports: "docs/guides/exports.md",
    guides_scripts: "docs/guides/scripts.md",
    guides_dbt: "docs/guides/dbt.md",
    guides_python: "docs/guides/python.md",
    guides_typescript: "docs/guides/typescript.md",
    guides_services: "docs/guides/services.md",
    guides_remote_workers: "docs/guides/remote-workers.md",
    guides_from_cron: "docs/guides/from-cron.md",
    guides_from_celery: "docs/guides/from-celery.md",
    guides_from_airflow: "docs/guides/from-airflow.md",
    guides_from_data_factory: "docs/guides/from-data-factory.md",
    operations_checklist: "docs/operations/checklist.md",
    operations_on_call: "docs/operations/on-call.md",
    operations_nodes: "docs/operations/nodes.md",
    operations_two_nodes: "docs/operations/two-nodes.md",
    operations_networks: "docs/operations/networks.md",
    operations_proxies: "docs/operations/proxies.md",
    operations_autoscaling: "docs/operations/autoscaling.md",
    operations_kubernetes: "docs/operations/kubernetes.md",
    operations_access: "docs/operations/access.md",
    operations_single_sign_on: "docs/operations/single-sign-on.md",
    operations_teams: "docs/operations/teams.md",
    operations_isolation: "docs/operations/isolation.md",
    operations_certificates: "docs/operations/certificates.md",
    operations_monitoring: "docs/operations/monitoring.md",
    operations_backups: "docs/operations/backups.md",
    operations_recovery: "docs/operations/recovery.md",
    operations_upgrades: "docs/operations/upgrades.md",
    reference_yaml: "docs/reference/yaml.md",
    reference_commands: "docs/reference/commands.md",
    reference_settings: "docs/reference/settings.md",
    reference_limits: "docs/reference/limits.md",
    reference_expressions: "docs/reference/expressions.md",
    reference_api: "docs/reference/api.md",
    reference_command_line: "docs/reference/command-line.md",
    reference_glossary: "docs/reference/glossary.md",
    reference_workflows: "docs/reference/workflows.md",
    reference_triggers: "docs/reference/triggers.md",
    reference_backfills: "docs/reference/backfills.md",
    reference_sub_workflows: "docs/reference/sub-workflows.md",
    reference_artifacts: "docs/reference/artifacts.md",
    reference_runs: "docs/reference/runs.md",
    reference_trials: "docs/reference/trials.md",
    reference_projects: "docs/reference/projects.md",
    reference_project_files: "docs/reference/project-files.md",
    reference_jobs: "docs/reference/jobs.md",
    reference_processes: "docs/reference/processes.md",
    reference_output: "docs/reference/output.md",
    reference_queues: "docs/reference/queues.md",
    reference_schedules: "docs/reference/schedules.md",
    reference_services: "docs/reference/services.md",
    reference_containers: "docs/reference/containers.md",
    reference_arrays_and_dependencies: "docs/reference/arrays-and-dependencies.md",
    reference_checkpoints: "docs/reference/checkpoints.md",
    reference_history: "docs/reference/history.md",
    reference_secrets: "docs/reference/secrets.md",
    reference_alerts: "docs/reference/alerts.md",
    reference_channels: "docs/reference/channels.md",
    reference_webhooks_and_events: "docs/reference/webhooks-and-events.md",
    reference_connections: "docs/reference/connections.md",
    reference_copies: "docs/reference/copies.md",
    reference_tables: "docs/reference/tables.md",
    reference_cursors: "docs/reference/cursors.md",
    reference_staging: "docs/reference/staging.md",
    reference_sql: "docs/reference/sql.md",
    reference_sql_server: "docs/reference/sql-server.md",
    reference_python: "docs/reference/python.md",
    reference_typescript: "docs/reference/typescript.md",
    reference_python_workers: "docs/reference/python-workers.md",
    reference_outbox: "docs/reference/outbox.md",
    reference_django: "docs/reference/django.md",
    reference_python_monitoring: "docs/reference/python-monitoring.md",
    reference_celery: "docs/reference/celery.md",
    reference_celery_equivalents: "docs/reference/celery-equivalents.md",
    reference_workers: "docs/reference/workers.md",
    reference_handlers: "docs/reference/handlers.md",
    internals_architecture: "docs/internals/architecture.md",
    internals_guarantees: "docs/internals/guarantees.md",
    internals_tested: "docs/internals/tested.md",
    internals_benchmarks: "docs/internals/benchmarks.md",
    internals_contributing: "docs/internals/contributing.md",
}

/// Runs the blocks of a page one after the other, on a cluster of its own.
fn run_commands(path: &str) {
    let page = Page::read(path);
    if page.blocks.is_empty() {
        return;
    }
    let mentions = |word: &str| page.blocks.iter().any(|block| block.code.contains(word));
    for program in PROGRAMS.into_iter().filter(|program| mentions(program)) {
        let found = Command::new("sh").args(["-c", "command -v \"$0\"", program]).output().expect("a shell");
        assert!(found.status.success(), "{path} uses `{program}`: install it");
    }
    // A drill fails after a long gap between two submits. Only the long run has the machine for that check.
    let has_drill = mentions("relais drill");
    let _permit = if has_drill { tier::alone_if_long() } else { TestPermit::shared() };
    let drill = tier::size("relais drill --max-gap 2m ", "relais drill ");
    let is_about_nodes = ["relais drill", "n2", "voters", "--placement"].into_iter().any(mentions);
    let nodes = if is_about_nodes { 3 } else { tier::size(1, 3) };
    let cluster = Cluster::start(nodes, Options { slots: 8, ..Options::default() });
    let stand_ins = mentions("$STAND_IN_").then(|| StandIns::start(cluster.folder()));
    let blocks = page.blocks.iter().map(|block| block.replacing("relais drill ", drill));
    let blocks = blocks.map(|block| stand_ins.as_ref().map_or(block.clone(), |servers| servers.fill_in(&block)));
    run_blocks(path, blocks, cluster.folder(), &cluster.nodes[0].http.to_string());
}

/// Runs blocks in a new folder below `place`, and returns what they have printed.
fn run_blocks(path: &str, blocks: impl Iterator<Item = Block>, place: &Path, addresses: &str) -> String {
    let (programs, folder, mut printed) = (place.join("bin"), place.join("page"), String::new());
    for made in [&programs, &folder] {
        fs::create_dir(made).expect("a folder for the page");
    }
    std::os::unix::fs::symlink(program::program(), programs.join("relais")).expect("`relais` in a folder of the PATH");
    let path_variable = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
    for Block { code, shown, is_polled } in blocks {
        let mut bash = Command::new("timeout");
        bash.args([BLOCK_LIMIT, "bash", "-eu", "-c", &code]).current_dir(&folder).env_remove("RELAIS_TOKEN");
        bash.env("PATH", &path_variable).env("RELAIS_ADDR", addresses);

        let deadline = Instant::now() + POLL_LIMIT;
        let stdout = loop {
            match run_script(&mut bash, &shown) {
                Ok(stdout) => break stdout,
                Err(_) if is_polled && Instant::now() < deadline => std::thread::sleep(Duration::from_millis(200)),
                Err(problem) => panic!("{path}: this block {problem}\n{code}"),
            }
        };
        println!("{code}{stdout}");
        printed.push_str(&stdout);
    }
    printed
}

/// Returns the script's stdout if it succeeds and prints each line of `shown`.
fn run_script(bash: &mut Command, shown: &str) -> Result<String, String> {
    let output = bash.output().expect("`timeout` and `bash` are installed");
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let both = format!("{stdout}\n{stderr}");

    if !output.status.success() {
        return Err(format!("ended with {}:\n{both}", output.status));
    }
    match output::missing_line(shown, &both) {
        Some(line) => Err(format!("didn't print `{line}`:\n{both}")),
        None => Ok(stdout),
    }
}

/// Starts `relais dev`, and returns it with the value for `RELAIS_ADDR`.
fn start_dev(place: &Path, options: &[&str]) -> (Dev, String) {
    let mut dev = Dev::spawn(place, 3, options);
    dev.await_ready();
    let addresses: Vec<String> = dev.addresses.iter().map(ToString::to_string).collect();
    (dev, addresses.join(","))
}

#[test]
fn the_demo_runs_and_its_failure_is_mended_as_its_script_says() {
    let (_permit, place) = (TestPermit::shared(), tempfile::tempdir().expect("a folder"));
    let (_dev, addresses) = start_dev(place.path(), &["--demo"]);

    let story = r#"
        until [ "$(relais runs --workflow orders --state succeeded -o quiet | wc -l)" -ge 6 ]; do sleep 0.5; done
        until relais runs --workflow stock --state succeeded -o quiet | grep .; do sleep 0.5; done
        until relais services | grep healthy; do sleep 0.5; done
        until relais alerts | grep payments && relais alerts | grep prices; do sleep 0.5; done

        sed -i 's/# sub(/sub(/' ../relais-data/demo/book.sh
        relais apply ../relais-data/demo
        relais retry "$(relais runs --workflow payments -o quiet | tail -n 1)" --latest --keep-succeeded --follow
    "#;
    let story = Block::of(story.to_owned());
    let printed = run_blocks("the demo", [story].into_iter(), place.path(), &addresses);
    assert!(printed.contains("booked 518 EUR"), "{printed}");
}

#[test]
fn start_quickstart() {
    let (_permit, page, place) = (TestPermit::shared(), Page::read(QUICKSTART), tempfile::tempdir().expect("a folder"));
    let (_dev, addresses) = start_dev(place.path(), &[]);
    let free_port = free_address().port();

    let blocks = page.blocks.iter().map(|block| block.replacing("8099", &free_port.to_string()));
    let printed = run_blocks(QUICKSTART, blocks, place.path(), &addresses);
    for promised in ["exit code 3", "we sold 7 items", "sales failed", "sales recovered"] {
        assert!(printed.contains(promised), "`{promised}` is not in:\n{printed}");
    }
}
