//! The pipeline from SQL Server through Parquet in Azure to PostgreSQL, while nodes are killed.

use super::{Pipeline, Way, sql_step};
use crate::node::three_nodes;
use crate::run::wait_until;
use crate::servers::azure;
use crate::servers::databases::{Database, mssql, postgres};
use serde_json::json;

const ORDERS_OF_A_NIGHT: usize = 500;

fn through_the_lake(erp: &Database) -> Pipeline {
    let mut pipeline = Pipeline::new(Way::Artifacts, three_nodes(), postgres());
    pipeline.nodes[0].add_connection("erp", &erp.end);
    pipeline.nodes[0].add_connection("lake", &azure().end);

    let lake = json!({"connection": "lake", "path": "erp/${{ run.id }}/", "format": "parquet"});
    pipeline.copy()["from"] =
        json!({"connection": "erp", "table": "sales", "since": {"column": "stamp"}, "split": {"column": "id"}});
    pipeline.copy()["to"] = lake.clone();

    let steps = &mut pipeline.definition["steps"];
    steps["load"]["copy"]["from"] = lake;
    steps["load"]["copy"]["to"]["columns"] = json!({"stamp": null});
    // An upsert would hide a row that arrives twice.
    steps["merge"] = sql_step("merge", &["load"], "INSERT INTO orders SELECT id, shop, version FROM stage");
    pipeline.apply();
    pipeline
}

#[test]
#[ignore = "long: nodes are killed; needs SQL Server, PostgreSQL and an Azure server"]
fn each_row_of_sql_server_arrives_once() {
    let erp = mssql();
    erp.tsql("CREATE TABLE sales (id int PRIMARY KEY, shop nvarchar(9), version int, stamp rowversion)");
    let mut pipeline = through_the_lake(&erp);
    let rows = |table: &str| format!("SELECT id, shop, version FROM {table} ORDER BY id");

    // Each node is killed once during the export, and once later.
    for (night, during) in ["pull", "pull", "pull", "load", "load", "merge"].into_iter().enumerate() {
        let ids = night * ORDERS_OF_A_NIGHT..(night + 1) * ORDERS_OF_A_NIGHT;
        let orders: Vec<String> = ids.map(|id| format!("({id}, 'north', {night})")).collect();
        erp.tsql(&format!("INSERT INTO sales (id, shop, version) VALUES {}", orders.join(", ")));
        erp.await_rowversions("sales");

        if night % 3 == 1 {
            let failed = pipeline.failing("merge", |pipeline| pipeline.ended(&pipeline.start("north")));
            assert_eq!(failed["steps"]["merge"]["state"], "failed");
        }

        let id = pipeline.start("north");
        wait_until("the step begins", || pipeline.nodes[0].show(&id)["steps"][during]["state"] != "pending");
        pipeline.nodes[night % 3].restart();

        let run = pipeline.ended(&id);
        assert_eq!(run["state"], "succeeded", "night {night}: {}", run["error"]);
        assert_eq!(pipeline.database.sql(&rows("orders")), erp.tsql(&rows("sales")), "night {night}");
    }
}
