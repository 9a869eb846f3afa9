//! The data of steps: tables that items name, the files of a connection, kept files and output.

use super::{ended, one_node, relais, send, start, states, write};
use serde_json::json;
use std::fs::{self, File};
use std::time::SystemTime;

#[test]
fn a_control_table_names_only_the_tables_that_the_author_allows() {
    let cluster = one_node();
    for name in ["erp", "dwh"] {
        send(
            &cluster,
            "PUT",
            &format!("connections/{name}"),
            &json!({"type": "sqlite", "path": write(&cluster, name, "")}),
        );
    }
    let setup = "create table [shop lines] as select 1 as id union select 2; create table salaries as select 9 as id;
                 select value as name from json_each(:names)";
    let rows = "${{ steps.control.result.rows }}";
    let steps = json!({
        "control": {"sql": {"connection": "erp", "query": setup.replace("table", "table if not exists"),
            "params": {"names": "${{ params.tables }}"}}},
        "pull": {"needs": "control", "for_each": rows, "allowed_names": ["shop*", "raw_*"], "copy": {
            "from": {"connection": "erp", "table": "${{ item.name }}"},
            "to": {"connection": "dwh", "table": "raw_${{ item.name }}", "create": true}}},
        "count": {"needs": "pull", "for_each": rows, "allowed_names": ["raw_*"],
            "sql": {"connection": "dwh", "query": "select count(*) as n from raw_${{ item.name }}"}},
        "report": {"needs": {"count": "finished"}, "command": ["echo", "error: ${{ steps.pull.error }}."]},
    });
    send(&cluster, "PUT", "workflows/w", &json!({"params": {"tables": {"type": "list"}}, "steps": steps}));
    let run = |code, tables: &str| relais(&cluster, code, &["run", "w", "-p", tables, "--wait"])[..36].to_owned();

    let good = run(0, "tables=shop lines");
    assert!(relais(&cluster, 0, &["result", &format!("{good}/count")]).replace(' ', "").contains("\"n\":2"));
    assert_eq!(relais(&cluster, 0, &["logs", &format!("{good}/report")]), "error: .\n");

    relais(&cluster, 3, &["run", "w", "-p", "tables=salaries", "-p", "tables=shop lines", "--wait"]);
    let refused = run(3, "tables=shop lines, salaries");
    assert!(relais(&cluster, 0, &["logs", &format!("{refused}/report")]).contains("`salaries` doesn't match"));
}

#[test]
fn steps_list_and_delete_exactly_the_files_that_they_name() {
    let cluster = one_node();
    let root = cluster.folder().join("share");
    for name in ["in/a*.csv", "in/a1.csv", "in/b.txt", "in/done/c.csv"] {
        let path = write(&cluster, &format!("share/{name}"), "abc");
        if name != "in/a1.csv" {
            File::open(path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        }
    }
    send(&cluster, "PUT", "connections/share", &json!({"type": "file", "path": root}));

    let steps = json!({
        "old": {"list": {"connection": "share", "path": "in/*.csv", "modified": {"until": "7d"}}},
        "none": {"list": {"connection": "share", "path": "missing/"}},
        "tidy": {"needs": "old", "for_each": "${{ steps.old.result.files }}",
            "delete": {"connection": "share", "path": "${{ item }}"}},
        "left": {"needs": "tidy", "list": {"connection": "share", "path": "in/", "quiet": "0s"}},
    });
    let run = ended(&cluster, &start(&cluster, &json!({"steps": steps})));
    let old = &run["steps"]["old"]["result"];
    assert_eq!(json!([old["files"], old["count"], old["size"]]), json!([["in/a*.csv"], 1, 3]), "{run}");
    assert_eq!(run["steps"]["none"]["result"]["count"], 0);
    assert_eq!(run["steps"]["left"]["result"]["files"], json!(["in/a1.csv", "in/b.txt", "in/done/c.csv"]));

    fs::remove_dir_all(root).unwrap();
    let run = ended(&cluster, &start(&cluster, &json!({"steps": {"none": steps["none"]}})));
    assert_eq!(states(&run), "failed: none failed", "a share that is gone is no empty folder");
}

#[test]
fn a_file_that_was_replaced_since_the_run_has_seen_it_is_not_deleted() {
    let cluster = one_node();
    let root = cluster.folder().join("share");
    let paths = ["in/same", "in/new", "same", "new"].map(|name| write(&cluster, &format!("share/{name}"), "first"));
    send(&cluster, "PUT", "connections/share", &json!({"type": "file", "path": root}));

    let item = json!({"connection": "share", "path": "${{ item }}"});
    let delete = json!({"connection": "share", "path": "${{ item }}", "quiet": "0s"});
    let steps = json!({
        "found": {"list": {"connection": "share", "path": "in/*", "quiet": "0s"}},
        "read": {"for_each": ["same", "new"], "copy": {"from": item, "to": {"connection": "share", "path": "out/"}}},
        "sender": {"needs": ["found", "read"], "cwd": root, "run": "echo second > in/new; touch -d tomorrow new"},
        "tidy_found": {"needs": "sender", "for_each": "${{ steps.found.result.files }}", "delete": delete},
        "tidy_read": {"needs": "sender", "for_each": ["same", "new"], "delete": delete},
    });
    let id = start(&cluster, &json!({"steps": steps}));
    assert_eq!(ended(&cluster, &id)["state"], "succeeded");
    assert_eq!(paths.map(|path| fs::exists(path).unwrap()), [false, true, false, true]);
    assert!(relais(&cluster, 0, &["logs", &id]).contains("warning: in/new was not deleted"));
}

#[test]
fn two_items_never_share_a_cursor() {
    let cluster = one_node();
    send(&cluster, "PUT", "connections/db", &json!({"type": "sqlite", "path": write(&cluster, "db", "")}));
    let items = json!([{"table": "parts", "system": "erp"}, {"table": "orders", "system": "erp"}]);
    let copy = json!({
        "from": {"connection": "db", "table": "${{ item.table }}", "since": {"column": "id"}},
        "to": {"connection": "db", "table": "raw_${{ item.table }}"},
        "cursor": {"name": "${{ item.system }}"},
    });

    let run = ended(&cluster, &start(&cluster, &json!({"steps": {"pull": {"for_each": items, "copy": copy}}})));
    assert!(run["error"].to_string().contains("an earlier item already uses cursor"), "{run}");
}

#[test]
fn a_failed_step_shows_its_files_and_passes_none_on() {
    let cluster = one_node();
    let mended = cluster.folder().join("mended");
    let script =
        format!("seq 50; echo oops >&2; echo red > report; test -e {}; echo green | tee report sum", mended.display());
    let steps = json!({
        "test": {"run": script, "keep": ["sum", "report"]},
        "next": {"needs": {"test": "failed"}, "run": "test ! -e report"},
    });
    let id = start(&cluster, &json!({"steps": steps}));
    assert_eq!(states(&ended(&cluster, &id)), "failed: next succeeded, test failed");

    let step = format!("{id}/test");
    let printed = relais(&cluster, 0, &["files", &step, "report"]);
    assert!(printed.starts_with("red\n") && printed.contains("failed attempt"), "{printed}");
    let output = relais(&cluster, 0, &["logs", &id, "--stream", "stdout", "-n", "2"]);
    assert_eq!(Vec::from_iter(output.lines().filter_map(|line| line.strip_prefix("│    "))), ["49", "50"]);

    assert!(relais(&cluster, 3, &["retry", &step, "--follow"]).contains("oops"));
    write(&cluster, "mended", "");
    assert!(relais(&cluster, 0, &["retry", &id, "--follow"]).contains("green"));
    assert_eq!(relais(&cluster, 0, &["files", &id, "report"]), "green\n");
}

#[test]
fn an_approver_gets_small_and_large_files_but_no_secret() {
    let cluster = one_node();
    send(&cluster, "PUT", "secrets/key", &json!({"value": "Vt5-bank-9Qw"}));
    write(&cluster, "store/readme", "");
    send(&cluster, "PUT", "connections/store", &json!({"type": "file", "path": cluster.folder().join("store")}));
    let steps = json!({
        "small": {"env": {"KEY": {"secret": "key"}}, "run": "echo 456 > sum; echo $KEY > login", "keep": ["sum", "login"]},
        "large": {"run": "head -c 17000000 /dev/zero > model", "keep": ["model"]},
    });
    let id = start(&cluster, &json!({"keep_in": "store", "steps": steps}));
    assert_eq!(ended(&cluster, &id)["state"], "succeeded");

    let token = |role: &str, more: &[&str]| {
        let arguments = [&["token", "create", "--role", role, "--name", role, "-o", "quiet"], more].concat();
        write(&cluster, role, cluster.nodes[0].relais(&arguments).stdout)
    };
    let admin = token("admin", &[]);
    let approver = token("run", &["--token-file", &admin]);

    assert_eq!(relais(&cluster, 0, &["files", &id, "sum", "--token-file", &approver]), "456\n");
    assert!(relais(&cluster, 77, &["files", &id, "login", "--token-file", &approver]).contains("the secret `key`"));
    assert_eq!(relais(&cluster, 0, &["files", &id, "login", "--token-file", &admin]), "Vt5-bank-9Qw\n");

    let folder = cluster.folder().join("downloads");
    relais(&cluster, 0, &["files", &id, "model", "--to", folder.to_str().unwrap(), "--token-file", &approver]);
    assert_eq!(folder.join("large/model").metadata().unwrap().len(), 17_000_000);
}

#[test]
fn python_loses_no_output_when_it_is_killed() {
    let cluster = one_node();
    let script = "import os\nprint(6 * 7)\nos.kill(os.getpid(), 9)";
    let id = start(&cluster, &json!({"steps": {"a": {"shell": "python", "run": script}}}));
    assert!(relais(&cluster, 0, &["logs", "-f", &format!("{id}/a")]).starts_with("42\n"));
}
