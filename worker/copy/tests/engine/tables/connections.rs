//! Logins, TLS, and payloads that don't fit their connections.

use crate::run::{Copy, Folder, THEN};
use crate::servers::databases::{on_servers, postgres, sqlite};
use serde_json::json;

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn a_server_must_prove_its_name_and_accept_the_password() {
    for database in on_servers() {
        let (end, folder) = (&database.end, Folder::new());
        end.test().ok();
        let mut verifying = end.clone();
        verifying.connection.as_object_mut().unwrap().remove("tls");
        verifying.with("ca", database.other_authority()).test().fails(2, "`ca`");
        // The certificate of a SQL Server without `ca_file` is refused before its name counts.
        if end.connection["ca"].is_string() {
            end.with("host", database.or_tsql("localhost", "127.0.0.1")).test().fails(2, "`host`");
        }
        verifying.with("ca", ()).test().fails(2, "`ca`");
        end.with("database", "absent").test().fails(2, "absent");
        end.with("password", "hunter2").test().fails(2, "credentials can't be stored");
        assert!(!end.secret("password", "hunter2").test().fails(2, "password").message.contains("hunter2"));
        let query = match end.kind() {
            "postgres" => "SELECT version FROM pg_stat_ssl WHERE pid = pg_backend_pid()",
            "mssql" => {
                "SELECT 'TLS' AS x FROM sys.dm_exec_connections WHERE session_id = @@SPID AND encrypt_option = 'TRUE'"
            }
            _ => "SELECT variable_value FROM information_schema.session_status WHERE variable_name = 'SSL_VERSION'",
        };
        for (tls, is_encrypted) in [("unverified", true), ("off", false)] {
            let from = end.with("ca", ()).with("tls", tls);
            Copy::new(&from, &folder.end().at("a.csv")).set("from.query", query).run().ok();
            assert_eq!(folder.read("a.csv").contains("TLS"), is_encrypted);
        }
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        end.with("port", silent.local_addr().unwrap().port()).with("timeout", "1s").test().fails(1, "didn't respond");
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn sqlite_needs_a_database_that_exists() {
    let (database, folder) = (sqlite(), Folder::of(&["notes.txt"]));
    database.end.test().ok();
    database.end.with("path", json!(folder.join("notes.txt"))).test().fails(2, "not a database");
    database.end.with("path", json!(folder.join("absent"))).test().fails(1, "check the path");
    assert_eq!(folder.names(), ["notes.txt"]);
}

#[test]
#[ignore = "needs sqlite3"]
fn fields_that_do_not_fit_are_refused() {
    let (database, folder) = (sqlite(), Folder::new());
    let file = folder.end().at("a.csv");
    for (mut copy, words) in [
        (Copy::new(&database.end, &file), "is a database"),
        (Copy::new(&folder.end(), &file).set("from.table", "t"), "connection is not a database"),
        (Copy::new(&file, &file).set("to.format", "csv"), "only to tables"),
        (database.export("t", &database.end).set("to.format", "csv"), "specify a `table` (--into)"),
        (database.export("t", &folder.end()), "set `format`"),
        (database.export("t", &file).set("from.split.column", "id"), "multiple files"),
        (database.export("t", &file).set("mode", "move"), "only `mode: check`"),
        (database.export("t", &file).set("to.format.compression", "zstd"), "/to/format/compression"),
        (database.load(&file, "t").set("to.bad_rows", "../up"), "/to/bad_rows"),
    ] {
        copy.run().fails(2, words);
    }
}

#[test]
#[ignore = "needs PostgreSQL and PgBouncer"]
fn copies_work_behind_a_pool_that_gives_each_transaction_another_connection() {
    let (database, folder) = (postgres(), Folder::new());
    database.sql(
        "CREATE TYPE mood AS ENUM ('low', 'high'); CREATE DOMAIN cents AS numeric(5, 2);
         CREATE TABLE t (id serial PRIMARY KEY, now mood, past mood[], price cents)",
    );
    let pool = database.pool();
    let load = || Copy::new(&folder.end().at("a.csv"), &pool.end).set("to.table", "t");
    for id in 1..=6 {
        folder.write("a.csv", &format!("id,now,past,price\n{id},low,\"[\"\"high\"\"]\",1.50\n"), THEN);
        if id % 2 == 0 { load().set("to.upsert", "id") } else { load() }.run().ok();
        let mut export = Copy::new(&pool.end, &folder.end().at("out/")).set("from.table", "t").set("to.format", "csv");
        assert_eq!(export.run().ok().result["rows"], id);
    }
    assert_eq!(database.sql("SELECT count(*), now, past, price FROM t GROUP BY 2, 3, 4"), "6|low|{high}|1.50");
    folder.write("a.csv", "price\n1.505\n", THEN);
    load().run().fails(2, "can't be stored exactly");
}
