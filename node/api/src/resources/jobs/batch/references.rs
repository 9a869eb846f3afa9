//! Dependencies between jobs of one batch. A job refers to another one by its `ref`.
//!
//! Names are replaced by job ids, and parents are submitted before their children, because a job can only depend on an
//! existing job. A cycle, an unknown name or a refused parent affects only the jobs that depend on it.

use crate::Api;
use crate::http::problem::{FieldError, Problem};
use crate::resources::jobs::batch::{self, Batch};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::spec::{Condition, Dependency};
use relais_protocol::record::{Outcome, Record, Refusal};
use relais_spec::job::{BatchReferences, NewFile, ref_pointer};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The parents of each item: the item, the condition, and the index in `depends_on`.
type Parents = BTreeMap<usize, Vec<(usize, Condition, usize)>>;

/// Replaces names by ids and sorts parents before their children.
pub(crate) fn resolve(batch: &mut Batch) {
    if batch.references.is_empty() {
        return;
    }
    let references = std::mem::take(&mut batch.references);
    let names = names(&references, &mut batch.items);
    let parents = parents(&references, &names, &mut batch.items);
    let order = order(&parents, &mut batch.items);
    refuse_children_of_refused(&order, &parents, &mut batch.items);
    create_records(&order, &parents, batch);
    batch.references = references;
}

fn refuse(item: &mut Result<usize, Problem>, pointer: &str, detail: &str) {
    *item = Err(Problem::invalid_fields(vec![FieldError { pointer: pointer.to_owned(), detail: detail.to_owned() }]));
}

fn names<'a>(
    references: &'a [(usize, BatchReferences)],
    items: &mut [Result<usize, Problem>],
) -> HashMap<&'a str, usize> {
    let mut names = HashMap::new();
    for (item, own) in references {
        let Some(name) = own.name.as_deref() else { continue };
        if names.contains_key(name) {
            refuse(&mut items[*item], "/ref", "another job in this batch has the same `ref`");
        } else {
            names.insert(name, *item);
        }
    }
    names
}

fn parents(
    references: &[(usize, BatchReferences)],
    names: &HashMap<&str, usize>,
    items: &mut [Result<usize, Problem>],
) -> Parents {
    let mut parents = Parents::new();
    for (item, own) in references {
        for (name, on, index) in &own.parents {
            match names.get(name.as_str()) {
                Some(parent) => parents.entry(*item).or_default().push((*parent, *on, *index)),
                None => {
                    refuse(&mut items[*item], &ref_pointer(*index), "no job in this batch has this `ref`");
                    break;
                }
            }
        }
    }
    parents
}

/// Sorts all items so that each follows its parents and the order is otherwise kept (A. B. Kahn, "Topological sorting
/// of large networks", 1962). The remaining items are part of a cycle or depend on one.
fn order(parents: &Parents, items: &mut [Result<usize, Problem>]) -> Vec<usize> {
    let mut children: HashMap<usize, Vec<usize>> = HashMap::new();
    let mut open_parents: HashMap<usize, usize> = HashMap::new();
    for (child, of_child) in parents {
        let distinct: BTreeSet<usize> = of_child.iter().map(|(parent, ..)| *parent).collect();
        open_parents.insert(*child, distinct.len());
        distinct.into_iter().for_each(|parent| children.entry(parent).or_default().push(*child));
    }
    let mut ready: BTreeSet<usize> = (0..items.len()).filter(|item| !open_parents.contains_key(item)).collect();
    let mut order = Vec::with_capacity(items.len());
    while let Some(item) = ready.pop_first() {
        order.push(item);
        for child in children.get(&item).into_iter().flatten() {
            let Some(left) = open_parents.get_mut(child) else { continue };
            *left -= 1;
            if *left == 0 {
                open_parents.remove(child);
                ready.insert(*child);
            }
        }
    }
    for item in open_parents.into_keys() {
        refuse(&mut items[item], "/depends_on", "forms a cycle: jobs in this batch depend on each other");
    }
    order
}

fn refuse_children_of_refused(order: &[usize], parents: &Parents, items: &mut [Result<usize, Problem>]) {
    for item in order {
        let of_item = parents.get(item).into_iter().flatten();
        let refused_parent = of_item.into_iter().find(|(parent, ..)| items[*parent].is_err()).map(|(.., index)| *index);
        if let Some(index) = refused_parent.filter(|_| items[*item].is_ok()) {
            refuse(&mut items[*item], &ref_pointer(index), "refers to a job in this batch that was rejected");
        }
    }
}

/// Creates the records of all valid items in order, with the ids of their parents.
fn create_records(order: &[usize], parents: &Parents, batch: &mut Batch) {
    let mut records: Vec<Option<Record>> = std::mem::take(&mut batch.records).into_iter().map(Some).collect();
    let mut ids: HashMap<usize, JobId> = HashMap::new();
    for item in order {
        let Ok(record) = batch.items[*item] else { continue };
        let Some(Record::Submit(mut submit)) = records.get_mut(record).and_then(Option::take) else { continue };
        let of_item = parents.get(item).into_iter().flatten();
        let dependencies = of_item.filter_map(|(parent, on, _)| Some(Dependency { job: *ids.get(parent)?, on: *on }));
        let dependencies: Vec<Dependency> = dependencies.collect();
        if !dependencies.is_empty() {
            submit.spec.options.get_or_insert_default().depends_on.extend(dependencies);
        }
        ids.insert(*item, submit.id);
        batch.items[*item] = Ok(batch.records.len());
        batch.records.push(Record::Submit(submit));
    }
}

/// Commits the records in order. If the idempotency key of a parent belongs to an existing job, its children are
/// submitted again with the id of that job.
pub(crate) async fn propose(api: &Api, mut records: Vec<Record>, files: &[NewFile]) -> Result<Vec<Outcome>, Problem> {
    let mut outcomes = batch::propose(api, records.clone(), files).await?;
    loop {
        let existing_ids = existing_ids(&records, &outcomes);
        let again: Vec<usize> = (0..records.len())
            .filter(
                |at| matches!(&outcomes[*at], Outcome::Refused(Refusal::NoSuchParent(id)) if existing_ids.contains_key(id)),
            )
            .collect();
        if again.is_empty() {
            return Ok(outcomes);
        }
        for at in &again {
            if let Record::Submit(submit) = &mut records[*at]
                && let Some(options) = submit.spec.options.as_mut()
            {
                for dependency in &mut options.depends_on {
                    dependency.job = *existing_ids.get(&dependency.job).unwrap_or(&dependency.job);
                }
            }
        }
        let proposed = batch::propose(api, again.iter().map(|at| records[*at].clone()).collect(), files).await?;
        for (at, outcome) in again.into_iter().zip(proposed) {
            outcomes[at] = outcome;
        }
    }
}

/// For each job that already existed: the id that this batch gave it, and its real id.
fn existing_ids(records: &[Record], outcomes: &[Outcome]) -> HashMap<JobId, JobId> {
    let pairs = records.iter().zip(outcomes).filter_map(|(record, outcome)| match (record, outcome) {
        (Record::Submit(submit), Outcome::Submitted { id, .. }) if *id != submit.id => Some((submit.id, *id)),
        _ => None,
    });
    pairs.collect()
}
