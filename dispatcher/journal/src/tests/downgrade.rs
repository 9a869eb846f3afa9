//! A journal that is written in the old format loses nothing, wherever the process ends.

use super::damage::{is_complete, open_store, sample};
use crate::Opened;
use crate::store::downgrade::{downgrade, prepare};
use crate::store::format::{self, StoredFormat};

#[tokio::test(flavor = "multi_thread")]
async fn a_downgrade_keeps_everything_after_each_of_its_steps() {
    let sample = sample().await;
    let dir = &sample.journal;
    for step in ["prepared", "in effect", "done"] {
        match step {
            "done" => downgrade(dir).unwrap(),
            _ => prepare(dir).unwrap(),
        }
        if step == "in effect" {
            format::put(dir, 2).unwrap();
        }
        assert_eq!(format::read(dir).unwrap() == StoredFormat::Older, step != "prepared");
        let Ok(Opened::Clean(store)) = open_store(dir).await else { panic!("{step}: it does not open") };
        assert!(is_complete(store, &sample).await, "{step}");
        assert!(!dir.join("ledger").exists(), "{step}");
    }
}
