//! Ends the loads that `cursors.py` left staged or waiting, and continues from its named cursors.

use super::Opened;
use serde_json::{Value, json};

impl Opened {
    pub(super) fn continue_from_cursors(&self) {
        self.merge_staged_orders();
        self.archive_only_new_data();
    }

    fn cursor(&self, name: &str) -> Value {
        self.get(&format!("/v1/cursors/{name}"))["value"].clone()
    }

    /// The runs share a staging table. If one of them ignored the lock, a shop would get too few or too many rows.
    fn merge_staged_orders(&self) {
        assert_eq!(self.cursor("orders-north"), "2", "the third order is only staged");
        assert_eq!(self.complete_task("gate", &Value::Null)["payload"]["args"], json!(["north"]));
        for _ in ["south", "west"] {
            self.complete_task("gate", &Value::Null);
        }

        for (name, shop) in [("staged_orders", "north"), ("continued_orders", "south"), ("waiting_orders", "west")] {
            let run = self.archive.id(name);
            self.await_success(run);
            assert_eq!(self.steps(run)["merge"]["result"]["rows"], json!([{"id": 1}, {"id": 2}, {"id": 3}]), "{shop}");
            self.cluster
                .until("a cursor that moves", |_| (self.cursor(&format!("orders-{shop}")) == "3").then_some(()));
        }
    }

    /// A person has set the cursor for rows to 10, and the copy looks back by one.
    fn archive_only_new_data(&self) {
        let orders = json!({"connection": "shop", "query": "insert into orders values (9), (10), (11)"});
        let insert = self.post("/v1/jobs", &json!({"kind": "sql", "queue": "flows", "payload": orders}));
        self.await_success(insert["id"].as_str().expect("an id"));
        self.archive.add_file("receipts/new");

        let started = self.post("/v1/workflows/archive:run", &json!({}));
        let run = started["id"].as_str().expect("an id");
        self.await_success(run);

        // The row 9 is below the cursor, so only the comparison with the source finds it.
        let result = &self.steps(run)["rows"]["result"];
        let found = [&result["range"]["from"], &result["rows"], &result["verification"]["repaired"]];
        assert_eq!(found, [&json!("9"), &json!(3), &json!(1)], "{result}");
        let archived = self.archive.path("files/archived");
        assert_eq!(["new", "old"].map(|name| archived.join(name).exists()), [true, false]);
    }
}
