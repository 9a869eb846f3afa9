//! An export replaces only its own earlier files.

use super::ids;
use crate::run::{Copy, Folder, THEN};
use crate::servers::databases::sqlite;

#[test]
#[ignore = "needs sqlite3"]
fn an_export_leaves_the_files_of_another_one_alone() {
    let (database, folder) = (sqlite(), Folder::new());
    database.sql("CREATE TABLE a AS SELECT 1 AS id; CREATE TABLE b AS SELECT 2 AS id");
    let export = |table: &str| database.export(table, &folder.end()).set("to.format", "csv");

    // Files without a marker were written by an earlier release.
    folder.write("part-00-00007.csv", "id\n9\n", THEN);
    export("a").run().ok();
    export("a").run().ok();
    let refused = export("b").run().fails(2, "another table or query");
    assert_eq!(ids(&folder), [1]);
    assert_eq!(folder.names().len(), 2, "the refusal must not mark the folder as incomplete");

    export("b").set("to.format", "ndjson").run().ok();
    let marker = folder.names().into_iter().find(|name| refused.message.contains(name)).unwrap();
    std::fs::remove_file(folder.join(marker)).unwrap();
    export("b").run().ok();
    assert_eq!(ids(&folder), [2]);
}

#[test]
#[ignore = "needs sqlite3"]
fn a_step_keeps_its_folder_when_its_query_is_edited() {
    let (database, folder) = (sqlite(), Folder::new());
    let export = |id: u32, work: Option<&str>| -> Copy {
        let mut copy = database.query(&format!("SELECT {id} AS id"), &folder.end()).set("to.format", "csv");
        copy.task.work = work.map(str::to_owned);
        copy
    };

    export(1, Some("nightly")).run().ok();
    export(2, Some("nightly")).run().ok();
    export(3, Some("other")).run().fails(2, "another table or query");
    export(3, None).run().fails(2, "another table or query");
    export(2, Some("renamed")).run().ok();
    assert_eq!((ids(&folder), folder.names().len()), (vec![2], 2));
}

#[test]
#[ignore = "needs sqlite3"]
fn two_exports_that_start_together_never_both_succeed() {
    let database = sqlite();
    database.sql("CREATE TABLE a AS SELECT 1 AS id; CREATE TABLE b AS SELECT 2 AS id");
    for _ in 0..10 {
        let folder = Folder::new();
        let [mut a, mut b] = ["a", "b"].map(|table| database.export(table, &folder.end()).set("to.format", "csv"));
        let codes = [a.start(), b.start()].map(|running| running.wait().code);
        let winners: Vec<u32> = (1..).zip(codes).filter(|(_, code)| *code == Some(0)).map(|(id, _)| id).collect();
        assert_eq!(ids(&folder), winners);
    }
}
