//! The lists of files in two versions of an object.

use relais_spec::job::are_same_lists;
use relais_spec::json::{Json, escaped};

/// Returns the pointer, the old list and the new list for each place that both versions have.
pub(super) fn pairs(before: &Json, after: &Json) -> Vec<(String, Json, Json)> {
    let mut places = vec![(String::new(), before.clone(), after.clone())];
    for field in ["defaults", "job"] {
        places.push((format!("/{field}"), before.get(field), after.get(field)));
    }
    places.push((
        "/job/on_complete".to_owned(),
        before.get("job").get("on_complete"),
        after.get("job").get("on_complete"),
    ));
    let old_steps = before.get("steps");
    for (name, step) in after.get("steps").members() {
        places.push((format!("/steps/{}", escaped(&name)), old_steps.get(&name), step));
    }

    let in_both = places.into_iter().filter(|(_, old, new)| old.is_map() && new.is_map());
    in_both.map(|(pointer, old, new)| (format!("{pointer}/files"), old.get("files"), new.get("files"))).collect()
}

/// Returns whether the texts of two workflows differ only in that one has sets where the other names each file.
pub(super) fn differ_only_in_form(stored: &str, new: &str) -> bool {
    let (Ok(before), Ok(after)) = (Json::parse(stored), Json::parse(new)) else { return false };
    // The texts are compared, since only they have the order of the steps.
    let mut rewritten = stored.to_owned();
    for (_, old, new) in pairs(&before, &after) {
        if old != new && are_same_lists(&old, &new) {
            rewritten = rewritten.replace(old.text(), new.text());
        }
    }
    stored != new && rewritten == new
}
