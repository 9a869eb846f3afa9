//! Jobs with T-SQL: batches, procedures, and errors after which the server would go on.

use crate::servers::databases::mssql;
use crate::sql::run;
use serde_json::json;

#[test]
#[ignore = "needs SQL Server"]
fn a_script_creates_a_procedure_and_shows_what_it_prints() {
    let query = "CREATE TABLE t (n int)
        GO
        CREATE PROCEDURE put @n int AS BEGIN
            BEGIN TRAN; INSERT INTO t VALUES (@n); COMMIT;
            PRINT 'stored it';
            SELECT n FROM t;
        END
        go
        DECLARE @given int = :n;
        EXEC put @given";

    let ended = run(&mssql(), json!({"query": query, "params": {"n": 7}})).ok();
    assert_eq!(ended.result["rows"], json!([{"n": 7}]));
    assert!(ended.message.contains("stored it"), "{}", ended.message);
}

#[test]
#[ignore = "needs SQL Server"]
fn an_error_in_the_middle_of_a_batch_leaves_nothing() {
    let database = mssql();
    database.tsql("CREATE TABLE t (n int PRIMARY KEY)");

    for (failing, words) in [
        ("INSERT INTO t VALUES (1)", "duplicate key"),
        ("RAISERROR('out of stock', 16, 1)", "out of stock"),
        ("THROW 50000, 'out of stock', 1", "out of stock"),
        ("COMMIT", "transaction: false"),
        ("ROLLBACK", "transaction: false"),
    ] {
        let query =
            format!("INSERT INTO t VALUES (1)\nGO\nINSERT INTO t VALUES (2); {failing}; INSERT INTO t VALUES (3)");
        run(&database, json!({"query": query})).fails(2, words);
        assert_eq!(database.tsql("SELECT count(*) FROM t"), "0", "{failing}");
    }

    let query = "INSERT INTO t VALUES (1); WHILE @@TRANCOUNT > 0 COMMIT; SELECT 1 / 0";
    run(&database, json!({"query": query})).fails(2, "earlier changes may have been committed");
}

#[test]
#[ignore = "needs SQL Server"]
fn a_transaction_in_a_script_commits_only_with_the_job() {
    let database = mssql();
    database.tsql("CREATE TABLE t (n int)");
    let query = "BEGIN TRAN; INSERT INTO t VALUES (1); COMMIT; SELECT n FROM t";

    run(&database, json!({"query": query, "expect": "empty"})).fails(1, "`expect` failed");
    run(&database, json!({"query": query})).ok();
    assert_eq!(database.tsql("SELECT count(*) FROM t"), "1");
}

#[test]
#[ignore = "needs SQL Server"]
fn a_procedure_that_rolls_back_and_swallows_the_error_fails_the_job() {
    let database = mssql();
    database.tsql(
        "CREATE TABLE t (n int PRIMARY KEY)
         GO
         CREATE PROCEDURE hush AS BEGIN
             BEGIN TRY INSERT INTO t VALUES (1); END TRY
             BEGIN CATCH ROLLBACK; END CATCH
         END",
    );

    for separator in ["\nGO\n", "; "] {
        let query = ["INSERT INTO t VALUES (1)", "EXEC hush", "INSERT INTO t VALUES (2)"].join(separator);
        let ended = run(&database, json!({"query": query}));
        assert_eq!(ended.code, Some(2), "{}", ended.message);
        assert_eq!(database.tsql("SELECT count(*) FROM t"), "0", "{query}");
    }
}
