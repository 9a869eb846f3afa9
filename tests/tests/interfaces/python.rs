//! Runs the tests of the Python library, with its oldest Python and with a new one. `.ci/common.sh` installs both.

use relais_tests::cluster::program::program;
use relais_tests::tier;
use std::path::Path;
use std::process::Command;

/// Python 3.10 with the backport of Django's tasks and Celery 5.4, and Python 3.13 with Django 6 and Celery 5.7.
const OLD: &str = "python-old";
const NEW: &str = "python-new";

fn pytest(python: &str, files: &[&str]) {
    let _turn = relais_tests::cluster::TestPermit::shared();
    let home = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients/python");
    let mut command = Command::new(python);
    command
        .args(["-m", "pytest", "--quiet", "-rP", "-p", "no:cacheprovider"])
        .args(files)
        .current_dir(home.join("tests"));
    let ended = command.env("RELAIS_BIN", program()).env("PYTHONPATH", home.join("src")).output();
    let ended = ended.unwrap_or_else(|error| panic!("{python}: {error}; `.ci/common.sh` says how it is installed"));
    println!("{}{}", String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
    assert!(ended.status.success(), "{files:?} failed with {python}");
}

#[test]
#[ignore = "needs Python with pytest"]
fn tasks_run_and_end_as_they_should() {
    for python in tier::size(&[OLD][..], &[OLD, NEW]) {
        pytest(
            python,
            &[
                "test_tasks.py",
                "test_local.py",
                "test_connection.py",
                "test_definitions.py",
                "test_chains.py",
                "test_teams.py",
                "test_gathering.py",
                "test_handover.py",
                "test_waits.py",
                "test_imports.py",
            ],
        );
    }
}

#[test]
#[ignore = "needs Python with pytest"]
fn no_task_outlives_its_lease() {
    pytest(NEW, &["test_worker.py", "test_coroutines.py"]);
}

#[test]
#[ignore = "needs Python with pytest"]
fn no_task_harms_another() {
    for python in tier::size(&[NEW][..], &[OLD, NEW]) {
        pytest(python, &["test_isolation.py"]);
    }
}

#[test]
#[ignore = "needs Python with pytest, Django and SQLAlchemy, and PostgreSQL"]
fn a_committed_order_gets_exactly_one_job() {
    pytest(NEW, &["test_outbox.py"]);
}

#[test]
#[ignore = "needs Python with pytest"]
fn tasks_go_through_kills_of_the_dispatcher_and_of_workers() {
    pytest(NEW, &["test_failover.py"]);
}

#[test]
#[ignore = "needs Python with pytest and Django"]
fn django_enqueues_a_task_and_reads_its_result() {
    [OLD, NEW].into_iter().for_each(|python| pytest(python, &["test_django.py", "test_django_backend.py"]));
}

#[test]
#[ignore = "needs Python with pytest and Celery"]
fn a_celery_application_runs_unchanged() {
    for python in [OLD, NEW] {
        pytest(python, &["test_celery.py", "test_celery_commands.py", "test_celery_records.py"]);
    }
}

#[test]
#[ignore = "needs Python with pytest and Celery"]
fn celery_applications_keep_their_boundaries() {
    for python in tier::size(&[NEW][..], &[OLD, NEW]) {
        pytest(python, &["test_celery_boundaries.py"]);
    }
}

#[test]
#[ignore = "needs Python with pytest and Celery"]
fn celery_hears_of_lost_processes_and_workers() {
    for python in tier::size(&[NEW][..], &[OLD, NEW]) {
        pytest(python, &["test_celery_faults.py"]);
    }
}

#[test]
#[ignore = "needs Python with pytest, and an index of packages"]
fn the_installed_package_runs_the_example_of_the_manual() {
    pytest(NEW, &["test_install.py", "test_fixture.py", "test_fixture_django.py"]);
}

#[test]
#[ignore = "needs Python with pytest"]
fn the_processes_of_a_worker_behave_like_ordinary_ones() {
    for python in tier::size(&[NEW][..], &[OLD, NEW]) {
        pytest(python, &["test_processes.py", "test_lines.py", "test_preload.py"]);
    }
}

#[test]
#[ignore = "needs Python with pytest"]
fn workers_go_on_through_proxies_and_deploys() {
    pytest(NEW, &["test_proxies.py", "test_deploys.py"]);
}

#[test]
#[ignore = "needs Python with pytest, Sentry and OpenTelemetry"]
fn errors_and_traces_reach_their_receivers() {
    [OLD, NEW].into_iter().for_each(|python| pytest(python, &["test_monitoring.py", "test_last_failure.py"]));
}

#[test]
#[ignore = "needs Python with pytest and Django, and PostgreSQL"]
fn the_example_project_runs_on_postgres() {
    pytest(NEW, &["test_bookshop.py"]);
}

#[test]
#[ignore = "long: load; needs Python with pytest, and the released programs"]
fn runs_services_and_old_workers_go_through_an_upgrade_and_back() {
    let _turn = relais_tests::cluster::TestPermit::exclusive();
    pytest(NEW, &["test_upgrade.py"]);
}
