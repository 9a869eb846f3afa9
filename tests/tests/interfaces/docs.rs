//! The manual holds what it says: the commands of each page run on a cluster, every link leads somewhere, and the
//! README links to every page.
//!
//! A fenced block `sh` is run by `bash -eu` in a folder of its page, with `relais` on the PATH and a node's address in
//! `RELAIS_ADDR`. A block that no test can run says why in its fence: `sh no-run: it needs a second machine`.
//! Besides the base programs of Linux, the blocks use [`PROGRAMS`].

use pulldown_cmark::{CodeBlockKind, Event, Options as Extensions, Parser, Tag, TagEnd};
use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Options, TestPermit, free_address, program};
use relais_tests::tier;
use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Component, Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The page that runs on `relais dev`, because it kills a node.
const TUTORIAL: &str = "docs/tutorial.md";
/// Seconds that one block may take.
const BLOCK_LIMIT: &str = "180";
/// The programs that the README names for the commands of the manual.
const PROGRAMS: [&str; 4] = ["curl", "openssl", "python3", "uptime"];

/// One test for each page.
macro_rules! pages {
    ($($test:ident: $path:literal,)*) => {
        const PAGES: &[&str] = &[$($path,)* TUTORIAL];

        $(#[test]
        fn $test() {
            run_commands($path);
        })*
    };
}

pages! {
    readme: "README.md",
    alerts: "docs/alerts.md",
    api: "docs/api.md",
    architecture: "docs/architecture.md",
    arrays_and_dependencies: "docs/arrays-and-dependencies.md",
    autoscaling: "docs/autoscaling.md",
    benchmarks: "docs/benchmarks.md",
    celery: "docs/celery.md",
    channels: "docs/channels.md",
    checkpoints: "docs/checkpoints.md",
    comparison: "docs/comparison.md",
    configuration: "docs/configuration.md",
    contributing: "docs/contributing.md",
    copy: "docs/copy.md",
    cursors: "docs/cursors.md",
    sql_server: "docs/sql-server.md",
    tables: "docs/tables.md",
    deployment: "docs/deployment.md",
    guarantees: "docs/guarantees.md",
    handlers: "docs/handlers.md",
    history: "docs/history.md",
    jobs: "docs/jobs.md",
    monitoring: "docs/monitoring.md",
    networks: "docs/networks.md",
    python: "docs/python.md",
    python_workers: "docs/python-workers.md",
    python_monitoring: "docs/python-monitoring.md",
    django: "docs/django.md",
    from_celery: "docs/from-celery.md",
    queues: "docs/queues.md",
    recipes: "docs/recipes.md",
    recovery: "docs/recovery.md",
    runs: "docs/runs.md",
    schedules: "docs/schedules.md",
    services: "docs/services.md",
    containers: "docs/containers.md",
    secrets: "docs/secrets.md",
    security: "docs/security.md",
    sign_on: "docs/sign-on.md",
    teams: "docs/teams.md",
    isolation: "docs/isolation.md",
    webhooks_and_events: "docs/webhooks-and-events.md",
    workers: "docs/workers.md",
    workflows: "docs/workflows.md",
    expressions: "docs/expressions.md",
    projects: "docs/projects.md",
    project_files: "docs/project-files.md",
    trials: "docs/trials.md",
    pipelines: "docs/pipelines.md",
    sql: "docs/sql.md",
    kept_files: "docs/kept-files.md",
    install: "docs/install.md",
    kubernetes: "docs/kubernetes.md",
    on_call: "docs/on-call.md",
    glossary: "docs/glossary.md",
    web_page: "docs/web-page.md",
    command_line: "docs/command-line.md",
}

/// The parts of a page that a test can check.
#[derive(Default)]
struct Page {
    /// The blocks to run.
    commands: Vec<String>,
    /// The fences of shell blocks that are not run and do not say why.
    unexplained: Vec<String>,
    links: Vec<String>,
    anchors: BTreeSet<String>,
}

impl Page {
    fn read(path: &str) -> Self {
        let text = fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"));
        let mut page = Self::default();
        let (mut fence, mut heading) = (None, None);
        for event in Parser::new_ext(&text, Extensions::ENABLE_TABLES) {
            match event {
                Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(info))) => fence = Some((info, String::new())),
                Event::End(TagEnd::CodeBlock) => {
                    if let Some((info, code)) = fence.take() {
                        page.take_block(&info, code);
                    }
                }
                Event::Start(Tag::Heading { .. }) => heading = Some(String::new()),
                Event::End(TagEnd::Heading(_)) => page.anchors.extend(heading.take().map(|text| anchor(&text))),
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(dest_url.to_string());
                }
                Event::Text(text) | Event::Code(text) => {
                    let code = fence.as_mut().map(|(_, code)| code);
                    if let Some(open) = code.or(heading.as_mut()) {
                        open.push_str(&text);
                    }
                }
                _ => {}
            }
        }
        page
    }

    fn take_block(&mut self, info: &str, code: String) {
        match info.split_once(' ').unwrap_or((info, "")) {
            ("sh", "") => self.commands.push(code),
            ("sh", mark) if mark.strip_prefix("no-run: ").is_none_or(|why| why.trim().is_empty()) => {
                self.unexplained.push(info.to_owned());
            }
            _ => {}
        }
    }
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.to_lowercase().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c)).collect::<String>();
    kept.trim().replace(' ', "-")
}

/// Runs the blocks of a page one after the other, on a cluster of its own.
fn run_commands(path: &str) {
    let page = Page::read(path);
    assert!(page.unexplained.is_empty(), "{path}: write `sh no-run: WHY`, not {:?}", page.unexplained);
    if page.commands.is_empty() {
        return;
    }
    for program in PROGRAMS.iter().filter(|program| page.commands.iter().any(|code| code.contains(**program))) {
        let found = Command::new("sh").args(["-c", "command -v \"$0\"", program]).output().expect("a shell");
        assert!(found.status.success(), "{path} uses `{program}`: install it");
    }
    // A drill fails after a long gap between two submits. Only the long run has the machine for that check.
    let has_drill = page.commands.iter().any(|code| code.contains("relais drill"));
    let _permit = if has_drill { tier::alone_if_long() } else { TestPermit::shared() };
    let drill = tier::size("relais drill --max-gap 2m ", "relais drill ");
    let is_about_nodes =
        |code: &String| ["relais drill", "n2", "voters", "--placement"].iter().any(|word| code.contains(word));
    let nodes = if page.commands.iter().any(is_about_nodes) { 3 } else { tier::size(1, 3) };
    let cluster = Cluster::start(nodes, Options { slots: 8, ..Options::default() });
    let blocks = page.commands.iter().map(|code| code.replace("relais drill ", drill));
    run_blocks(path, blocks, cluster.folder(), &cluster.nodes[0].http.to_string());
}

/// Runs blocks in a new folder below `place`, and returns what they have printed.
fn run_blocks(path: &str, blocks: impl Iterator<Item = String>, place: &Path, addresses: &str) -> String {
    let (programs, folder, mut printed) = (place.join("bin"), place.join("page"), String::new());
    for made in [&programs, &folder] {
        fs::create_dir(made).expect("a folder for the page");
    }
    std::os::unix::fs::symlink(program::program(), programs.join("relais")).expect("`relais` in a folder of the PATH");
    let path_variable = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
    for code in blocks {
        let mut bash = Command::new("timeout");
        bash.args([BLOCK_LIMIT, "bash", "-eu", "-c", &code]).current_dir(&folder).env_remove("RELAIS_TOKEN");
        bash.env("PATH", &path_variable).env("RELAIS_ADDR", addresses);
        let output = bash.output().expect("`timeout` and `bash` are installed");
        let said = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        println!("{code}{}{}", said[0], said[1]);
        assert!(output.status.success(), "{path}: {} of this block:\n{code}{}{}", output.status, said[0], said[1]);
        printed.push_str(&said[0]);
    }
    printed
}

/// `relais dev`. Its nodes end with it.
struct Dev(Child);

impl Drop for Dev {
    fn drop(&mut self) {
        let _ =
            nix::sys::signal::kill(nix::unistd::Pid::from_raw(self.0.id() as i32), nix::sys::signal::Signal::SIGINT);
        let _ = self.0.wait();
    }
}

impl Dev {
    /// Starts it in `place`, and waits for a line with `last_words`. Returns the addresses of its nodes, and a further free port.
    fn start(place: &Path, options: &[&str], last_words: &str) -> (Self, String, u16) {
        let ports = until("ports in a row", Duration::from_secs(60), || {
            let ports = [(); 7].map(|()| free_address().port());
            ports.windows(2).all(|pair| pair[0] + 1 == pair[1]).then_some(ports)
        });
        let addresses = ports.map(|port| format!("127.0.0.1:{port}"));

        let mut command = Command::new(program::program());
        command.args(["dev", "--http", &addresses[0], "--listen", &addresses[3]]).args(options);
        command.current_dir(place).env_remove("RELAIS_TOKEN");
        let mut dev = Self(command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().expect("the binary runs"));

        let mut lines = BufReader::new(dev.0.stdout.as_mut().expect("an output")).lines().map_while(Result::ok);
        assert!(lines.any(|line| line.contains(last_words)), "it ended before it was up");
        (dev, addresses[..3].join(","), ports[6])
    }
}

#[test]
fn the_demo_runs_and_its_failure_is_mended_as_its_script_says() {
    let (_permit, place) = (TestPermit::shared(), tempfile::tempdir().expect("a folder"));
    let (_dev, addresses, _) = Dev::start(place.path(), &["--demo"], "Ctrl-C stops all nodes");

    let story = r#"
        until [ "$(relais runs --workflow orders --state succeeded -o quiet | wc -l)" -ge 6 ]; do sleep 0.5; done
        until relais runs --workflow stock --state succeeded -o quiet | grep .; do sleep 0.5; done
        until relais services | grep healthy; do sleep 0.5; done
        until relais alerts | grep payments && relais alerts | grep prices; do sleep 0.5; done

        sed -i 's/# sub(/sub(/' ../relais-data/demo/book.sh
        relais apply ../relais-data/demo
        relais retry "$(relais runs --workflow payments -o quiet | tail -n 1)" --latest --keep-succeeded --follow
    "#;
    let printed = run_blocks("the demo", [story.to_owned()].into_iter(), place.path(), &addresses);
    assert!(printed.contains("booked 518 EUR"), "{printed}");
}

#[test]
fn tutorial() {
    let (_permit, page, place) = (TestPermit::shared(), Page::read(TUTORIAL), tempfile::tempdir().expect("a folder"));
    assert!(page.unexplained.is_empty(), "{:?}", page.unexplained);
    let (_dev, addresses, free_port) = Dev::start(place.path(), &[], "Ctrl-C stops all nodes");

    let blocks = page.commands.iter().map(|code| code.replace("8099", &free_port.to_string()));
    let printed = run_blocks(TUTORIAL, blocks, place.path(), &addresses);
    for promised in ["exit code 3", "we have sold 7", "sales has failed", "sales has recovered"] {
        assert!(printed.contains(promised), "`{promised}` is not in:\n{printed}");
    }
}

/// Why a link of the file `from` leads nowhere, if it does; both are paths below the root.
fn dead(from: &str, link: &str) -> Option<String> {
    if link.contains("://") {
        return None;
    }
    let (file, heading) = link.split_once('#').map_or((link, None), |(file, heading)| (file, Some(heading)));
    let target = if file.is_empty() { PathBuf::from(from) } else { below_root(from, file) };
    let target = target.to_string_lossy();
    if !root().join(&*target).exists() {
        return Some(format!("{from}: there is no {target}"));
    }
    let heading = heading?;
    let known = target.ends_with(".md") && Page::read(&target).anchors.contains(heading);
    (!known).then(|| format!("{from}: {target} has no heading #{heading}"))
}

/// `link`, relative to the file `from`, as a path below the root.
fn below_root(from: &str, link: &str) -> PathBuf {
    let mut path = Path::new(from).parent().map(Path::to_owned).unwrap_or_default();
    for part in Path::new(link).components() {
        match part {
            Component::ParentDir => {
                path.pop();
            }
            part => path.push(part),
        }
    }
    path
}

#[test]
fn every_link_leads_somewhere() {
    let dead: Vec<String> = PAGES
        .iter()
        .flat_map(|path| Page::read(path).links.into_iter().filter_map(move |link| dead(path, &link)))
        .collect();
    assert!(dead.is_empty(), "{}", dead.join("\n"));
}

#[test]
fn the_readme_links_to_every_page_and_each_has_its_test() {
    let files = fs::read_dir(root().join("docs")).expect("a folder of pages").flatten();
    let names = files.map(|file| file.file_name().to_string_lossy().into_owned());
    let pages: BTreeSet<String> =
        names.filter(|name| name.ends_with(".md")).map(|name| format!("docs/{name}")).collect();
    let tested: BTreeSet<String> = PAGES.iter().skip(1).map(|path| (*path).to_owned()).collect();
    assert_eq!(pages, tested, "the pages in docs/, and those in `pages!` of this test");
    let linked: BTreeSet<String> = Page::read("README.md").links.into_iter().collect();
    let missing: Vec<_> = pages.difference(&linked).collect();
    assert!(missing.is_empty(), "the README does not link to {missing:?}");
}

/// Comments in the sources cite pages by their path, like `docs/api.md#errors`.
#[test]
fn pages_that_sources_cite_are_there() {
    let mut cited = 0;
    let mut dead_ones = Vec::new();
    let mut folders: Vec<PathBuf> =
        ["protocol", "dispatcher", "worker", "node", "tests", "benches"].map(|name| root().join(name)).into();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("a folder of sources").flatten() {
            let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
            if path.is_dir() && !["target", "node_modules"].contains(&name.as_str()) {
                folders.push(path);
            } else if name.ends_with(".rs") {
                let text = fs::read_to_string(&path).expect("a source file");
                for citation in text.lines().filter(|line| line.trim_start().starts_with("//")).flat_map(citations) {
                    cited += 1;
                    dead_ones.extend(dead("", citation).map(|why| format!("{}{why}", path.display())));
                }
            }
        }
    }
    assert!(dead_ones.is_empty(), "{}", dead_ones.join("\n"));
    assert!(cited > 0, "no source cites a page: are they looked for in the right way?");
}

/// The pages that a line of a comment names.
fn citations(line: &str) -> impl Iterator<Item = &str> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || "-_./#".contains(c);
    line.split(move |c: char| !is_part(c))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| word.starts_with("docs/") && word.contains(".md"))
}
