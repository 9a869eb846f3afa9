//! Optional fields of stored structs and messages. [`Field`] lists all of them.
//!
//! bincode writes the fields of a struct by position, so a plain new field would make all stored values unreadable. A
//! struct grows by a member of the type [`Fields`] instead. A value in which no such field is set has the same bytes as
//! before, so old data opens unchanged, and nodes of the last release can read it. Any other value names its layout in its
//! version byte: see [`crate::codec`].

use crate::alert_rule::AlertRule;
use crate::codec;
use crate::feature::Feature;
use crate::file::JobFile;
use crate::history::Stamp;
use crate::ids::{JobId, NodeId};
use crate::limits::Limits;
use crate::queue_name::QueuePattern;
use crate::run::{Health, Run, RunArray, RunEnd};
use crate::service::{Instance, Service};
use crate::step::{Rounds, Step, Version};
use crate::time::UnixMs;
use crate::units::{Amounts, Units};
use crate::watch::Watch;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Defines [`Field`], and for each of its variants a method of [`Fields`] that reads it.
macro_rules! fields {
    ($($(#[$doc:meta])* $variant:ident($value:ty), read by $getter:ident, since $feature:ident;)*) => {
        /// An optional field with its value. The position of a variant is its stored tag, so new ones go at the end.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Field {
            $($(#[$doc])* $variant($value),)*
        }

        impl Field {
            /// Returns the feature that a node must know to read it.
            #[must_use]
            pub fn feature(&self) -> Feature {
                match self {
                    $(Self::$variant(_) => Feature::$feature,)*
                }
            }

            /// Returns its name, which is also its name in the API if it has one there.
            #[must_use]
            pub fn name(&self) -> &'static str {
                match self {
                    $(Self::$variant(_) => stringify!($getter),)*
                }
            }
        }

        impl<const LAYOUT: u8> Fields<LAYOUT> {
            $(
                $(#[$doc])*
                #[must_use]
                pub fn $getter(&self) -> Option<&$value> {
                    self.0.iter().find_map(|field| if let Field::$variant(value) = field { Some(value) } else { None })
                }
            )*
        }
    };
}

fields! {
    /// Of a setting, queue, schedule or document: when it was last set, by the ledger's clock.
    SetAt(UnixMs), read by set_at, since MergeByTime;
    /// Of a document: the change that last set it. A use of it changes its row, but not this.
    SetStamp(Stamp), read by set_stamp, since MergeByTime;
    /// Of a document: when its name was first used.
    CreatedAt(UnixMs), read by created_at, since AddedFields;
    /// Of a job: `{"secret": …}` in its payload was accepted as the name of a secret.
    NamesSecrets(()), read by names_secrets, since AddedFields;
    /// Of a webhook: the name of the secret that has its URL.
    UrlSecret(String), read by url_secret, since SecretUrls;
    /// Of a checkpoint: its true text, sealed. The text beside it is masked.
    SealedText(String), read by sealed_text, since SealedCheckpoints;
    /// Of a job or an order: the files that travel with it.
    Files(Vec<JobFile>), read by files, since AddedFields;
    /// Of a job or an order: the private values of its payload, sealed. Of a webhook: its secret, sealed.
    Sealed(String), read by sealed, since AddedFields;
    /// Of a webhook: the name of the secret that signs it.
    SecretName(String), read by secret_name, since AddedFields;
    /// Of an order or the input of an attempt: the resources that its processes may use.
    Limits(Limits), read by limits, since AddedFields;
    /// Of a job: it is written in the [old form](crate::old_form). This field itself is never written.
    OldForm(()), read by old_form, since AddedFields;
    /// Of a job or an order: the time between SIGTERM and SIGKILL, in ms.
    Grace(u64), read by grace, since AddedFields;
    /// Of a document: the object with which it is deleted.
    Owner(Owner), read by owner, since OwnDocuments;
    /// Of a token: the queues that it may use, at least one. Of a run: the queues of its steps.
    Queues(Vec<QueuePattern>), read by queues, since AddedFields;
    /// Of a retry: the job forgets its checkpoint.
    FromStart(()), read by from_start, since AddedFields;
    /// Of a schedule, a job or a queue: who hears of its trouble.
    Alert(AlertRule), read by alert, since Alerts;
    /// Of a job: when it becomes late. The field is removed then.
    LateAt(UnixMs), read by late_at, since Alerts;
    /// Of a schedule: the interval that stands in place of its cron expression, in ms.
    Every(u64), read by every, since ScheduleRuns;
    /// Of a schedule: so long after its time, a run that has not started expires, in ms.
    StartDeadline(u64), read by start_deadline, since ScheduleRuns;
    /// Of a schedule: the longest random delay of a run, in ms.
    RandomDelay(u64), read by random_delay, since ScheduleRuns;
    /// Of a schedule: the dates on which it does not run, like `2026-12-31`, or `12-31` for each year.
    SkipDates(Vec<String>), read by skip_dates, since ScheduleRuns;
    /// Of a schedule: the group that each run is.
    Array(RunArray), read by array, since ScheduleRuns;
    /// Of a job or an order: the run that it belongs to.
    Run(Run), read by run, since ScheduleRuns;
    /// Of a trigger and its firing: the time for which it runs. Of missed times: the first of them.
    Time(UnixMs), read by time, since ScheduleRuns;
    /// Of a firing: how its run has ended.
    Ended(RunEnd), read by ended, since ScheduleRuns;
    /// Of a schedule's log: how its runs fare.
    Health(Health), read by health, since ScheduleRuns;
    /// Of a schedule's log: the runs that wait for their turn, in order.
    Waiting(Vec<JobId>), read by waiting, since ScheduleRuns;
    /// Of an order: the jobs and groups that its job depends on.
    Parents(Vec<JobId>), read by parents, since GroupParents;
    /// Of a run, and of the job of a schedule that is a workflow: the version of the workflow.
    Workflow(Box<Version>), read by workflow, since Workflows;
    /// Of a run or a trigger: the parameters, as a JSON object.
    Params(String), read by params, since Workflows;
    /// Of a run that was continued: the rounds of the steps that stay.
    Rounds(Rounds), read by rounds, since Workflows;
    /// Of a run: it was cancelled twice.
    Aborted(()), read by aborted, since Workflows;
    /// Of a job, a group or an order: the step that it is.
    Step(Box<Step>), read by step, since Workflows;
    /// Of a group: the pieces of its members' payloads. See [`crate::workflow::fill`].
    Pieces(Vec<String>), read by pieces, since Workflows;
    /// Of a step's job: the files that its last attempt has kept.
    Kept(Vec<JobFile>), read by kept, since Workflows;
    /// Of a trigger: its idempotency key, and the hash of its request.
    Key((String, u64)), read by key, since Workflows;
    /// Of a trigger and its run: it is part of a backfill, and waits for this run.
    Backfill(Option<JobId>), read by backfill, since Workflows;
    /// Of a schedule, a queue or a document: the project whose files define it.
    Project(String), read by project, since Workflows;
    /// Of a workflow's schedule and of its scans: the folder whose files start runs.
    Watch(Box<Watch>), read by watch, since Workflows;
    /// Of a schedule: the service that it is.
    Service(Box<Service>), read by service, since Services;
    /// Of a job or an order: the instance of a service that it is.
    Instance(Box<Instance>), read by instance, since Services;
    /// Of an instance: when it became healthy.
    HealthyAt(UnixMs), read by healthy_at, since Services;
    /// Of requirements: the counted resources.
    Resources(Amounts), read by resources, since Services;
    /// Of a node's facts: all its units. Of an attempt or an order: the units that it has got.
    Units(Units), read by units, since Services;
    /// Of requirements: the image that the node must allow.
    Image(String), read by image, since Services;
    /// Of a node's facts: the images that it allows, each a name, or its beginning and a star.
    Images(Vec<String>), read by images, since Services;
    /// Of a node's facts: how its health command has failed.
    Unhealthy(String), read by unhealthy, since Services;
    /// Of a node that drains: when the attempts that still run there are stopped.
    Deadline(UnixMs), read by deadline, since Services;
    /// Of requirements: the task that the external worker must offer.
    Task(String), read by task, since Tasks;
    /// Of an external attempt: the node that stores its output.
    OutputAt(NodeId), read by output_at, since Tasks;
    /// Of a queue's configuration: the queue was deleted. The row stays, so that the merge of a split pair does not bring it back.
    Deleted(()), read by deleted, since DeletedQueues;
    /// Of a node: it is worker-only. Of a join request: it asks for that. Of a join token: it admits only such nodes.
    WorkerOnly(()), read by worker_only, since WorkerOnlyNodes;
}

/// An object that can own documents.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Owner {
    /// The schedule with this name.
    Schedule(String),
}

/// The optional fields of a struct, in the order of their tags. Declare the member with
/// `#[serde(default, skip_serializing_if = "Fields::is_left_out")]`.
///
/// `LAYOUT` is the first layout in which the struct has this member. A struct that gets one needs a layout that no stored
/// value has yet: values of earlier layouts have no bytes for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fields<const LAYOUT: u8 = 1>(Vec<Field>);

impl<const LAYOUT: u8> Fields<LAYOUT> {
    /// Sets a field, in place of an earlier value.
    pub fn set(&mut self, field: Field) {
        self.retain(|other| std::mem::discriminant(other) != std::mem::discriminant(&field));
        self.0.push(field);
        self.0.sort();
    }

    /// Removes the fields for which `keep` returns false.
    pub fn retain(&mut self, keep: impl FnMut(&Field) -> bool) {
        self.0.retain(keep);
    }

    /// Returns the fields that are set.
    pub fn iter(&self) -> impl Iterator<Item = &Field> {
        self.0.iter()
    }

    /// Returns whether nothing is written for it.
    #[must_use]
    pub fn is_left_out(&self) -> bool {
        self.0.is_empty() && codec::layout() < LAYOUT
    }
}

impl<const LAYOUT: u8> Extend<Field> for Fields<LAYOUT> {
    fn extend<I: IntoIterator<Item = Field>>(&mut self, fields: I) {
        fields.into_iter().for_each(|field| self.set(field));
    }
}

impl<const LAYOUT: u8> FromIterator<Field> for Fields<LAYOUT> {
    fn from_iter<I: IntoIterator<Item = Field>>(fields: I) -> Self {
        let mut all = Self::default();
        all.extend(fields);
        all
    }
}

impl<const LAYOUT: u8> Serialize for Fields<LAYOUT> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.iter().for_each(|field| codec::note_field(field.feature(), LAYOUT));
        write_added(&self.0, LAYOUT, serializer)
    }
}

impl<'de, const LAYOUT: u8> Deserialize<'de> for Fields<LAYOUT> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        read_added(LAYOUT, deserializer).map(Self)
    }
}

fn write_added<S: Serializer>(value: &impl Serialize, layout: u8, serializer: S) -> Result<S::Ok, S::Error> {
    match serializer.is_human_readable() || codec::layout() >= layout {
        true => value.serialize(serializer),
        false => serializer.serialize_unit(),
    }
}

fn read_added<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(layout: u8, from: D) -> Result<T, D::Error> {
    match from.is_human_readable() || codec::layout() >= layout {
        true => T::deserialize(from),
        false => Ok(T::default()),
    }
}

/// For `#[serde(with)]` on a member that version 0.6.0 has added to a struct that must stay `Copy`. It is absent while it
/// has its default value. Later versions can't use this, because such a member has no tag.
pub(crate) mod untagged {
    use super::{Deserialize, Deserializer, Feature, Serialize, Serializer, codec};

    pub(crate) fn serialize<S: Serializer, T: Serialize + Default + PartialEq>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        if *value != T::default() {
            codec::note_field(Feature::AddedFields, 1);
        }
        super::write_added(value, 1, serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        super::read_added(1, deserializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{CodecError, FORMAT, decode, decode_packed, encode, encode_packed, encoded_len};

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Row {
        before: u8,
        #[serde(default, skip_serializing_if = "Fields::is_left_out")]
        fields: Fields,
        after: u8,
    }

    fn row(fields: impl IntoIterator<Item = Field>) -> Row {
        Row { before: 1, fields: fields.into_iter().collect(), after: 2 }
    }

    #[test]
    fn a_value_without_fields_has_the_bytes_of_the_old_struct() {
        let old = encode(FORMAT, &(1_u8, 2_u8));
        assert_eq!((encode(FORMAT, &row([])), decode(FORMAT, &old, 99)), (old, Ok(row([]))));
        assert_eq!(serde_json::to_string(&row([])).unwrap(), r#"{"before":1,"after":2}"#);
        assert_eq!(codec::feature_of(&row([])), None);
    }

    #[test]
    fn fields_survive_beside_values_that_have_none() {
        let mut rows = vec![row([]); 600];
        rows[7] = row([Field::UrlSecret("old".into()), Field::SetAt(UnixMs(5)), Field::UrlSecret("chat".into())]);
        assert_eq!(rows[7], row([Field::SetAt(UnixMs(5)), Field::UrlSecret("chat".into())]));
        assert_eq!((rows[7].fields.url_secret().unwrap().as_str(), rows[7].fields.sealed_text()), ("chat", None));
        let (plain, packed) = (encode(FORMAT, &rows), encode_packed(FORMAT, &rows));
        let mut appended = vec![9];
        codec::append(FORMAT, &rows, &mut appended);
        assert_eq!(appended, [&[9], plain.as_slice()].concat());
        assert!(plain.len() == encoded_len(&rows) && packed.len() < plain.len());
        for bytes in [plain, packed] {
            assert_ne!(bytes[0] & !0x80, FORMAT, "earlier versions refuse this version byte");
            assert_eq!(decode_packed::<Vec<Row>>(FORMAT, &bytes, 1 << 20).as_ref(), Ok(&rows));
        }
        assert_eq!(codec::feature_of(&rows).map(Feature::rules), Some(6));
        assert_eq!(serde_json::from_value::<Row>(serde_json::to_value(&rows[7]).unwrap()).unwrap(), rows[7]);
    }

    #[test]
    fn a_struct_can_get_fields_beside_stored_values_that_have_some() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Grown<const LAYOUT: u8> {
            #[serde(default, skip_serializing_if = "Fields::is_left_out")]
            fields: Fields<LAYOUT>,
            row: Row,
        }
        let inner = || row([Field::SetAt(UnixMs(5))]);
        let (stored, grown) = (encode(FORMAT, &inner()), Grown::<2> { fields: Fields::default(), row: inner() });
        assert_eq!((stored[0], &encode(FORMAT, &grown)), (0x41, &stored));
        assert_eq!(decode(FORMAT, &stored, 99), Ok(grown));
        let filled = Grown::<2> { fields: Fields::from_iter([Field::Sealed("a".into())]), row: row([]) };
        assert_eq!(decode(FORMAT, &encode(FORMAT, &filled), 99), Ok(filled));
        let later = Grown::<6> { fields: Fields::from_iter([Field::Sealed("a".into())]), row: row([]) };
        assert!(matches!(decode::<Grown<6>>(FORMAT, &encode(FORMAT, &later), 99), Err(CodecError::Version { .. })));
    }

    #[test]
    fn a_field_of_a_later_version_is_an_error() {
        let mut bytes = encode(FORMAT, &row([Field::NamesSecrets(())]));
        // The version, `before`, the number of fields, and then the tag.
        bytes[1 + 1 + 8] = 200;
        assert!(matches!(decode::<Row>(FORMAT, &bytes, 99), Err(CodecError::Malformed(_))));
    }
}
