//! Checks the rules of the source tree.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The packages, by the folder of their source files.
const PACKAGES: [&str; 24] = [
    "protocol/src",
    "protocol/formats/src",
    "protocol/mailbox/src",
    "protocol/planted/src",
    "dispatcher/core/src",
    "dispatcher/journal/src",
    "dispatcher/src",
    "worker/src",
    "worker/copy/src",
    "node/host/src",
    "node/oidc/src",
    "node/transport/src",
    "node/spec/src",
    "node/workflow/src",
    "node/api/src",
    "node/cli/src",
    "node/src",
    "clients/rust/src",
    "tests/src",
    "tests/checkers/src",
    "tests/features/src",
    "tests/simulator/src",
    "tests/support/src",
    "benches/src",
];
/// Libraries that one place in the tree uses, so that they can be replaced there. Also a function that would bypass the
/// audit trail.
const PLACES: [(&str, &str); 7] = [
    ("sled::", "dispatcher/journal/src/checkpoints/kv_store.rs"),
    ("bincode::", "protocol/src/codec.rs"),
    ("openraft::", "dispatcher/journal/src"),
    ("minijinja::", "node/workflow/src/expression/parser.rs"),
    ("openidconnect::", "node/oidc/src"),
    ("croner::", "dispatcher/core/src/cron.rs"),
    ("backend.propose(", "node/api/src/audit.rs"),
];
/// A module of a package: the names on its path.
type Module = Vec<String>;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn rust_files(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap().flatten() {
        let path = entry.path();
        if path.is_dir() {
            rust_files(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// All source files of the packages: their paths and texts.
fn sources() -> Vec<(String, String)> {
    let root = root();
    let mut files = Vec::new();
    for package in PACKAGES.iter().chain(&["node/tests", "tests/tests", "worker/tests", "worker/copy/tests"]) {
        rust_files(&root.join(package), &mut files);
    }
    assert!(files.len() > 100, "only {} files were found", files.len());
    let read = |path: PathBuf| {
        let name = path.strip_prefix(&root).unwrap().display().to_string();
        (name, fs::read_to_string(&path).unwrap())
    };
    files.into_iter().map(read).collect()
}

fn assert_none(problem: &str, found: &[String]) {
    assert!(found.is_empty(), "{problem}:\n  {}", found.join("\n  "));
}

#[test]
fn every_file_has_a_module_comment() {
    let missing = sources().into_iter().filter(|(_, text)| !text.starts_with("//!")).map(|(name, _)| name);
    assert_none("files without `//!` in the first line", &missing.collect::<Vec<_>>());
}

/// Cargo takes a second to look for examples in a package, so those that have none say `doctest = false`.
#[test]
fn examples_in_comments_are_compiled() {
    let (sources, mut found) = (sources(), Vec::new());
    for package in PACKAGES {
        let manifest = fs::read_to_string(root().join(package).with_file_name("Cargo.toml")).unwrap();
        let files =
            sources.iter().filter(|(name, _)| name.starts_with(package) && manifest.contains("doctest = false"));
        for (name, text) in files {
            let fences =
                text.lines().filter_map(|line| line.trim().strip_prefix("//")?.get(1..)?.trim().strip_prefix("```"));
            found.extend(fences.step_by(2).filter(|language| *language != "text").map(|_| name.clone()));
        }
    }
    assert_none("examples in a package with `doctest = false`", &found);
}

#[test]
fn no_work_is_left_open_and_no_lint_is_switched_off() {
    let words = ["TO".to_owned() + "DO", "FIX".to_owned() + "ME", "#[all".to_owned() + "ow("];
    let mut found = Vec::new();
    for (name, text) in sources() {
        for (number, line) in text.lines().enumerate() {
            if words.iter().any(|word| line.contains(word.as_str())) {
                found.push(format!("{name}:{}: {}", number + 1, line.trim()));
            }
        }
    }
    assert_none("open work, or lints that are switched off", &found);
}

/// An escape in JSON hides a name from a search of the text. Only the old form is defined by its text.
#[test]
fn no_product_code_searches_the_text_of_a_payload() {
    let searches = ["contains", "find", "starts_with", "strip_prefix", "replace"].map(|way| format!("payload.{way}("));
    let is_product = |name: &str| !name.contains("tests") && !name.starts_with("protocol/src/old_form");
    let mut found = Vec::new();
    for (name, text) in sources().into_iter().filter(|(name, _)| is_product(name)) {
        let lines = text.lines().take_while(|line| *line != "mod tests {");
        let searching = lines.filter(|line| searches.iter().any(|search| line.contains(search)));
        found.extend(searching.map(|line| format!("{name}: {}", line.trim())));
    }
    assert_none("searches in the text of a payload; parse it, as `json_text::fields_of` does", &found);
}

/// The scripts in `.ci` choose ignored tests by their reasons. A test with another reason would never run.
#[test]
fn ignored_tests_say_which_command_runs_them() {
    let attribute = "#[ign".to_owned() + "ore";
    let is_known = |reason: &str| [" = \"needs ", " = \"long: "].iter().any(|start| reason.starts_with(start));
    let mut found = Vec::new();
    for (name, text) in sources() {
        let reasons = text.lines().filter_map(|line| line.trim_start().strip_prefix(&attribute));
        found.extend(reasons.filter(|reason| !is_known(reason)).map(|reason| format!("{name}: {reason}")));
    }
    assert_none("reasons that begin neither with `needs ` nor with `long: `", &found);
}

/// The test runner hides the output of a test that passes, so a test that skips itself looks like a success.
#[test]
fn no_test_skips_itself() {
    let word = "\"SKIP".to_owned() + "PED: ";
    let skips = sources().into_iter().filter(|(name, text)| !name.starts_with("benches") && text.contains(&word));
    assert_none(
        "tests that skip themselves instead of being ignored",
        &skips.map(|(name, _)| name).collect::<Vec<_>>(),
    );
}

#[test]
fn replaceable_libraries_are_used_in_one_place() {
    let mut found = Vec::new();
    for (name, text) in sources().into_iter().filter(|(name, _)| !name.ends_with("tests/tidy.rs")) {
        let code: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        for (library, place) in PLACES {
            if !name.starts_with(place) && code.iter().any(|line| line.contains(library)) {
                found.push(format!("{name} uses {library}"));
            }
        }
    }
    assert_none("outside of its place", &found);
}

/// A newcomer should see at a glance where a feature of the ledger is.
#[test]
fn the_ledger_has_few_folders_and_the_architecture_names_each() {
    const FOLDER: &str = "dispatcher/core/src/ledger";
    const ENTRIES_MAX: usize = 14;

    let entries = fs::read_dir(root().join(FOLDER)).unwrap();
    let mut names: Vec<String> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    assert!(names.len() <= ENTRIES_MAX, "{FOLDER} has more than {ENTRIES_MAX} entries: {names:?}");

    let architecture = fs::read_to_string(root().join("docs/internals/architecture.md")).unwrap();
    names.retain(|name| !architecture.contains(&format!("| [{name}](../../{FOLDER}/{name}")));
    assert_none("entries of the ledger's folder without a row in docs/internals/architecture.md", &names);
}

/// Modules import each other in one direction; only a parent and its children may import each other. So one can read
/// a package from its lowest module upwards.
#[test]
fn modules_have_no_import_cycles() {
    let mut found = Vec::new();
    for package in PACKAGES {
        let mut files = Vec::new();
        rust_files(&root().join(package), &mut files);
        let files: BTreeMap<Module, String> = files
            .iter()
            .map(|path| (module_of(path, package), fs::read_to_string(path).unwrap()))
            .map(|file| if package == "protocol/src" { without_subject(file) } else { file })
            .filter(|(module, _)| !module.iter().any(|name| name.ends_with("tests")))
            .collect();
        for (level, imports) in imports_by_level(&files) {
            let in_cycle = imports.keys().filter(|module| reachable(&imports, module).contains(*module));
            let in_cycle: Vec<&str> = in_cycle.map(String::as_str).collect();
            if !in_cycle.is_empty() {
                found.push(format!("{package}, in {}: {}", level.join("::"), in_cycle.join(", ")));
            }
        }
    }
    assert_none("modules that import each other", &found);
}

/// Treats the modules in the protocol's subject folders as if they were at the top. The subjects refer to each other, as jobs and
/// queues do, but their modules must not form a cycle.
fn without_subject((mut module, mut text): (Module, String)) -> (Module, String) {
    const SUBJECTS: [&str; 9] =
        ["access", "alerts", "cluster", "jobs", "nodes", "queues", "schedules", "services", "workflows"];

    if module.len() > 1 && SUBJECTS.contains(&module[0].as_str()) {
        module.remove(0);
    }
    for subject in SUBJECTS {
        text = text.replace(&format!("crate::{subject}::"), "crate::").replace(&format!(" {subject}::"), " ");
    }
    (module, text)
}

fn module_of(path: &Path, package: &str) -> Module {
    let path = path.strip_prefix(root().join(package)).unwrap().with_extension("");
    let names: Module = path.iter().map(|name| name.to_string_lossy().into_owned()).collect();
    names.into_iter().filter(|name| !["lib", "main", "mod"].contains(&name.as_str())).collect()
}

/// For each module with children: which child imports which other one, itself or by a module inside it.
fn imports_by_level(files: &BTreeMap<Module, String>) -> BTreeMap<Module, BTreeMap<String, BTreeSet<String>>> {
    let mut levels: BTreeMap<Module, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
    for (module, text) in files {
        for path in imported_paths(text) {
            let mut target = absolute(module, &path);
            while !target.is_empty() && !files.contains_key(&target) {
                target.pop();
            }
            let common = module.iter().zip(&target).take_while(|(own, other)| own == other).count();
            if common < module.len() && common < target.len() {
                let level = levels.entry(module[..common].to_vec()).or_default();
                level.entry(module[common].clone()).or_default().insert(target[common].clone());
            }
        }
    }
    levels
}

/// The paths in the text that begin with `crate` or `super`, `use` groups included.
fn imported_paths(text: &str) -> Vec<Module> {
    let code: String =
        text.lines().filter(|line| !line.trim_start().starts_with("//")).map(|l| l.to_owned() + "\n").collect();
    let code = code.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
    let mut paths = Vec::new();
    for start in ["crate::", "super::"] {
        for (at, _) in code.match_indices(start) {
            let is_start = !code[..at].ends_with([':', '_']) && !code[..at].ends_with(char::is_alphanumeric);
            if is_start {
                expand(&code[at..], &mut Vec::new(), &mut paths);
            }
        }
    }
    paths
}

/// Reads a path such as `crate::a::{b, c::D}`.
fn expand(mut rest: &str, prefix: &mut Module, paths: &mut Vec<Module>) {
    let depth = prefix.len();
    loop {
        let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
        prefix.push(rest[..end].to_owned());
        let Some(next) = rest[end..].strip_prefix("::") else { break };
        if let Some(group) = next.strip_prefix('{') {
            for item in items(group) {
                expand(item.trim_start(), prefix, paths);
            }
            prefix.truncate(depth);
            return;
        }
        rest = next;
    }
    paths.push(prefix.clone());
    prefix.truncate(depth);
}

/// The items of a group in braces, up to the brace that closes it.
fn items(group: &str) -> Vec<&str> {
    let (mut items, mut depth, mut start) = (Vec::new(), 0, 0);
    for (at, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => {
                items.push(&group[start..at]);
                break;
            }
            '}' => depth -= 1,
            ',' if depth == 0 => {
                items.push(&group[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    items.retain(|item| !item.trim().is_empty());
    items
}

fn absolute(module: &Module, path: &Module) -> Module {
    let ups = path.iter().take_while(|name| *name == "super").count();
    let base = if ups == 0 { Vec::new() } else { module[..module.len().saturating_sub(ups)].to_vec() };
    let names = path.iter().filter(|name| !["crate", "super", "self"].contains(&name.as_str()));
    base.into_iter().chain(names.cloned()).collect()
}

fn reachable(imports: &BTreeMap<String, BTreeSet<String>>, from: &str) -> BTreeSet<String> {
    let mut reached = BTreeSet::new();
    let mut open = vec![from.to_owned()];
    while let Some(module) = open.pop() {
        for next in imports.get(&module).into_iter().flatten() {
            if reached.insert(next.clone()) {
                open.push(next.clone());
            }
        }
    }
    reached
}

#[test]
fn the_cycle_check_reads_imports() {
    let path = |text: &str| text.split("::").map(str::to_owned).collect::<Module>();
    let text = "use crate::a::{b, c::{D, E as F}};\nfn f() { super::g::h(); }\n// crate::no\n";
    assert_eq!(imported_paths(text), ["crate::a::b", "crate::a::c::D", "crate::a::c::E", "super::g::h"].map(path));
    assert_eq!(absolute(&path("x::y"), &path("super::g::h")), path("x::g::h"));
    let files =
        [("a", "use crate::b::X;"), ("b", "use crate::c::Y;"), ("c", "use crate::a::Z;"), ("d", "use crate::a::Z;")];
    let files = files.map(|(name, text)| (path(name), text.to_owned())).into();
    let imports = &imports_by_level(&files)[&Vec::new()];
    let in_cycle: Vec<_> = imports.keys().filter(|module| reachable(imports, module).contains(*module)).collect();
    assert_eq!(in_cycle, ["a", "b", "c"]);
}
